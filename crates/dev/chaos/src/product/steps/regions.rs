//! The outage and the destruction of a region that health says is survived, and `cluster plan`.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::Value as Json;

use super::operate::{operate_at, overlap};
use super::scratch::{LARGE, SMALL, Scratch};
use super::{advice, members, storage};
use crate::product::audit::{self, Depth};
use crate::product::deployment::cli::items;
use crate::product::deployment::{Member, ROOT};
use crate::product::model::sites::{Site, Sites};
use crate::product::model::verdict::{Check, Checked};
use crate::product::plan::Step;
use crate::product::run::Run;

/// Kills or cuts off a region without which the cluster keeps serving. The fault lasts into the next steps.
pub(super) fn begin_outage(run: &mut Run, step: &Step) -> Result<()> {
    let mut scratch = Scratch::create(run, ROOT)?;
    if let Some((region, _)) = choose(run, step, "serves")? {
        run.meet(step);
        // Without figures, the next fault of a group ends this one first.
        run.memory.tolerances.clear();
        run.live.fail_region(region, step.get("how") == "kill")?;
        write(run, step, &mut scratch)?;
        run.operated.insert(step.kind.name);
    }
    scratch.finish(run, "the outage of a region loses an object")
}

/// Destroys a region without which every write survives, and replaces its members one by one.
pub(super) fn destroy(run: &mut Run, step: &Step) -> Result<()> {
    let (mut scratch, what) = (Scratch::create(run, ROOT)?, "the destruction of a region loses an object");
    let Some((region, serves)) = choose(run, step, "keeps_writes")? else { return scratch.finish(run, what) };
    run.meet(step);
    run.live.fail_region(region, true)?;
    run.live.faults.clear();
    let lost: Vec<Member> = run.live.members.extract_if(.., |member| member.site.region == region).collect();
    audit::everything(run, Depth::Full)?;
    if serves {
        write(run, step, &mut scratch)?;
    }
    lost.iter().try_for_each(|member| members::replace_with_new(run, &step.plain(), member))?;
    let deleted = advice::follow(run, ROOT, "the destruction of a region", &["healthy"])?;
    run.note(region, Check::Durability.that(deleted.is_empty(), what, deleted));
    scratch.finish(run, what)
}

/// The plan must have the group's members, and agree with the model about each region, whatever faults there are.
pub(super) fn plan(run: &mut Run, step: &Step) -> Result<()> {
    let (_, group) = run.member(step);
    let (mut sites, mut line) = (run.live.sites(&group), "cluster plan".to_owned());
    if step.get("add") != "no" {
        sites.0.push(Site { region: step.get("add"), is_arbiter: false });
        line += &format!(" --add {}", step.get("add"));
    }
    let member = run.live.serving_in(&group)?;
    let plan = operate_at(run, step, member, &line)?.0.required()?;
    let listed = items(&plan["layout"]["members"]).iter();
    let mut listed: Vec<_> = listed.map(|member| (member["region"].as_str(), member["arbiter"] == true)).collect();
    let mut expected: Vec<_> = sites.0.iter().map(|site| (Some(site.region), site.is_arbiter)).collect();
    listed.sort_unstable();
    expected.sort_unstable();
    run.note(&group, Check::Outcome.that(listed == expected, "a plan has other members", (expected, listed)));
    for region in sites.regions() {
        let expected = expected_answers(run, std::slice::from_ref(&sites), region);
        run.note(region, check_answers(&plan["losses"], region, expected, "a plan is wrong about a region"));
    }
    Ok(())
}

/// A region for which every group answers `question` with yes, and whether the cluster keeps serving without it.
fn choose(run: &mut Run, step: &Step, question: &str) -> Result<Option<(&'static str, bool)>> {
    let groups = run.live.groups();
    let sites: Vec<Sites> = groups.iter().map(|group| run.live.sites(group)).collect();
    let regions: BTreeSet<&'static str> = sites.iter().flat_map(Sites::regions).collect();
    if regions.len() < 2 {
        return Ok(None);
    }
    storage::end_all_drains(run)?;
    // The scrub ends the time in which earlier damage may be undetected.
    run.live.require("scrub")?;
    let expected: Vec<_> = regions.iter().map(|region| (*region, expected_answers(run, &sites, region))).collect();
    let mut reports = Vec::new();
    for group in &groups {
        let mut losses = Json::Null;
        let checked = run.live.wait(|live| {
            losses = live.document_at(live.serving_in(group)?, "status")?["region_losses"].take();
            let what = "health stays unknown or wrong about a region";
            Ok(expected.iter().try_for_each(|(region, answers)| check_answers(&losses, region, *answers, what)))
        })?;
        run.live.trace(&format!("  {group} reports {losses}"));
        if !run.note(group, checked) {
            return Ok(None);
        }
        reports.push(losses);
    }
    let is_yes =
        |region: &str, question: &str| reports.iter().all(|losses| answer(losses, region, question) == Some(true));
    let survived: Vec<&'static str> = regions.into_iter().filter(|region| is_yes(region, question)).collect();
    let chosen = survived.get(step.number("choice") % survived.len().max(1)).copied();
    Ok(chosen.map(|region| (region, is_yes(region, "serves"))))
}

/// Whether these groups keep serving without a region, and whether they keep all writes. `None` if the placements decide.
fn expected_answers(run: &Run, groups: &[Sites], region: &str) -> [Option<bool>; 2] {
    if !groups.iter().all(|sites| sites.has_quorum_without(region)) {
        return [Some(false); 2];
    }
    [run.live.min_copies, 1].map(|needed| {
        let has_holders = groups.iter().all(|sites| sites.holders_outside(region) >= needed.min(sites.holders()));
        // A change of members can leave a code with too many fragments in one region.
        let is_sure = if has_holders { !run.memory.has_member_code } else { !run.layout.has("vaults") };
        is_sure.then_some(has_holders)
    })
}

fn check_answers(losses: &Json, region: &str, expected: [Option<bool>; 2], otherwise: &str) -> Checked {
    let is_right = ["serves", "keeps_writes"].into_iter().zip(expected).all(|(question, expected)| {
        answer(losses, region, question).is_some_and(|given| expected.is_none_or(|expected| expected == given))
    });
    Check::Outcome.that(is_right, otherwise, (region, expected, losses.to_string()))
}

fn answer(losses: &Json, region: &str, question: &str) -> Option<bool> {
    items(losses).iter().find(|loss| loss["region"] == region)?[question].as_bool()
}

/// Writes of both sizes must succeed without the region.
fn write(run: &mut Run, step: &Step, scratch: &mut Scratch) -> Result<()> {
    scratch.put(&mut run.live, "later-small", SMALL)?;
    scratch.put(&mut run.live, "later-large", LARGE)?;
    overlap(run, step).map(drop)
}
