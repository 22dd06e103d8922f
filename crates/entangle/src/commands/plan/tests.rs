//! Plans of proposed layouts, from the flags to the figures.
#![allow(clippy::unwrap_used)]

use api::plan::WriteLatency;
use clap::Parser as _;

use super::*;
use crate::cli::{Cli, ClusterCommand, Command};
use crate::console::Style;

const THREE: &str = "--member a,4TB --member b,4TB --member c,4TB --rtt a:b=20,a:c=60";
const CENTRES: &str = "--member a,3TB --member a,3TB --member b,3TB --member b,3TB --member c,arbiter \
                       --rtt a:a=1,b:b=1,a:b=40,a:c=10,b:c=45";

fn changed(layout: Layout, flags: &str) -> Result<Plan, String> {
    let words = ["entangle", "cluster", "plan"].into_iter().chain(flags.split_whitespace());
    let cli = Cli::try_parse_from(words).map_err(|error| error.to_string())?;
    let Command::Cluster(ClusterCommand::Plan(args)) = cli.command else { panic!("not a plan") };
    compute(layout, &args).map_err(|failure| failure.sentence)
}

fn planned(flags: &str) -> Plan {
    changed(without_cluster(), flags).unwrap()
}

fn times_ms(writes: &[WriteLatency]) -> Vec<[u64; 2]> {
    writes.iter().map(|write| [write.small_us, write.large_us].map(|us| us.unwrap() / 1000)).collect()
}

#[test]
fn three_regions_wait_for_the_nearest_and_a_code_for_the_farthest() {
    let plan = planned(&format!("{THREE},b:c=80"));
    assert_eq!(times_ms(&plan.writes), [[26, 31], [26, 31], [66, 71]]);
    assert_eq!(times_ms(&plan.losses[0].writes), [[86, 171]; 2]);
    assert_eq!((plan.usable_bytes, plan.first_full.as_deref()), (Some(4_000_000_000_000), Some("new-1")));
    assert!(plan.losses.iter().all(|loss| loss.health.serves == Some(true) && loss.health.keeps_writes == Some(true)));

    let coded = changed(plan.layout, "--code 2+1").unwrap();
    assert_eq!(times_ms(&coded.writes), [[26, 91], [26, 111], [66, 151]]);
    assert_eq!(coded.usable_bytes, Some(8_000_000_000_000));
}

#[test]
fn a_large_write_takes_a_second_round_trip_unless_its_body_is_in_flight() {
    let layout = planned(&format!("{THREE},b:c=80")).layout;
    let first_ms = |layout: &Layout, flags: &str| times_ms(&changed(layout.clone(), flags).unwrap().writes)[0];
    assert_eq!(first_ms(&layout, ""), [26, 31]);
    assert_eq!(first_ms(&layout, "--copies 3"), [26, 91], "the holders are more than a majority");
    assert_eq!(first_ms(&layout, "--rtt a:b=8"), [14, 27], "the holder is near");
    assert_eq!(first_ms(&layout, "--rtt a:b=700,a:c=900"), [706, 1411], "the copy would miss its deadline");
    let mut older = layout;
    older.logic = types::versions::LOGIC_WITH_BODIES_IN_FLIGHT - 1;
    assert_eq!(first_ms(&older, ""), [26, 51]);
}

#[test]
fn a_near_arbiter_speeds_up_commits_but_takes_no_bodies() {
    let plan = planned(CENTRES);
    assert_eq!((plan.writes[0].echo, plan.writes[1].echo), (Some(true), Some(false)));
    assert_eq!(times_ms(&plan.writes)[..2], [[17, 52], [46, 52]]);
    assert_eq!(times_ms(&plan.losses[1].writes)[0], [17, 23], "both copies stay in the surviving centre");
    assert!((3800..=4000).contains(&(plan.usable_bytes.unwrap() / 1_000_000_000)), "{plan:?}");
}

#[test]
fn writes_fail_exactly_where_health_reports_an_outage() {
    let members = |regions: &str| regions.split(' ').fold(String::new(), |flags, one| flags + " --member " + one);
    for (regions, flags, serves) in [
        ("a a b", "", false),
        ("a b c,arbiter", "", false),
        ("a b c,arbiter", "--min-copies 1", true),
        ("a a b b c,arbiter", "", true),
        ("a a b b c,arbiter", "--code 2+2", true),
        ("a a b b c", "--faults 1", false),
    ] {
        let plan = planned(&format!("{} {flags}", members(regions)));
        assert_eq!(plan.losses[0].health.serves, Some(serves), "{regions} {flags}");
        for loss in &plan.losses {
            assert!(loss.writes.iter().all(|write| Some(!write.large_fails) == loss.health.serves), "{loss:?}");
        }
    }
}

#[test]
fn a_missing_round_trip_makes_only_the_figures_unknown_that_need_it() {
    let plan = planned(THREE);
    let small: Vec<_> = plan.writes.iter().map(|write| (write.small_us, write.small_fails)).collect();
    assert_eq!(small, [(Some(26_000), false), (None, false), (None, false)]);
    assert_eq!((plan.usable_bytes, times_ms(&plan.losses[2].writes)), (None, vec![[26, 51]; 2]));
    assert!(text::describe(&plan, Style::default()).contains("--rtt b:c=MS\n"));
    assert_eq!(planned("--member a --member a").writes[0].small_us, None);
}

#[test]
fn only_another_number_of_members_resets_the_faults() {
    let layout = planned(&format!("{CENTRES} --faults 1")).layout;
    let faults = |flags: &str| changed(layout.clone(), flags).unwrap().layout.faults;
    assert_eq!(["--role new-5=full", "--remove new-5 --add d", "--add d"].map(faults), [1, 1, 2]);
}

#[test]
fn mistakes_are_named() {
    for (flags, reason) in [
        ("--member a,b,c", "repeat the flag"),
        ("--member a,2", "unexpected `2`"),
        ("--member a:arbiter", "not a region"),
        ("--member a,arbiter", "one full member"),
        ("--member a --member b --member c --faults 2", "at most 1"),
        ("--member a --member b --rtt a:x=5", "the members are in a, b"),
        ("--member a --member b --rtt a:b=NaN", "milliseconds"),
        ("--member a --code 1+1", "at least 2+1"),
        ("--remove x", "no member is called x"),
    ] {
        let error = changed(without_cluster(), flags).unwrap_err();
        assert!(error.contains(reason), "{flags}: {error}");
    }
}

#[test]
fn the_manual_shows_what_its_example_prints() {
    let page = std::fs::read_to_string("../../docs/layouts.md").unwrap();
    let block = |start: &str| page.split_once(start).unwrap().1.split_once("```").unwrap().0;
    let plan = planned(&block("```sh\nentangle cluster plan").replace('\\', ""));
    assert_eq!(text::describe(&plan, Style::default()), block("```text\n").trim_end());
}
