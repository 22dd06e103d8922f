//! Each test spoils one fact of a sound cluster, and expects one finding.
#![allow(clippy::unwrap_used)]

use api::backups::{Backups, DrillSchedule, Run, Schedule, TaskStatus};
use api::health::{BackupKey, HealthState};
use api::host::Host;
use api::mesh::{Mesh, UdpFault};
use api::seal::Seal;
use api::status::{Clock, Witness};
use clap::ValueEnum as _;
use serde_json::{Value, json};

use super::*;
use crate::commands::doctor::facts::{Group, Listing, Member, MemberStatus, Record};
use crate::commands::doctor::findings::Level::{self, Problem, Unknown, Warning};
use crate::commands::doctor::report;
use crate::commands::kit::KitState;
use crate::console::{Report, Style};
use crate::exit::Exit;

const NOW_S: u64 = 1_800_000_000;
const NOW_MS: u64 = NOW_S * 1000;
const REGIONS: [&str; 3] = ["london", "paris", "frankfurt"];

type Spoil = fn(&mut Facts);

fn parsed<T: serde::de::DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).unwrap()
}

fn sound_member(replica: u32, region: &str) -> Member {
    let (name, expires_s) = (format!("node-{replica}"), NOW_S + 60 * DAY_S);
    let certificate = json!({ "expires_s": expires_s, "file": "/etc/my cert.pem", "key_file": "/etc/key.pem" });
    let ports = json!([{ "name": "s3", "listen": "0.0.0.0:9000", "certificate": certificate }]);
    let peers: Vec<_> =
        (1..=3).filter(|peer| *peer != replica).map(|peer| json!({ "replica": peer, "up": true })).collect();
    let mut seal = Seal::default();
    seal.state = "plain".to_owned();
    let status = MemberStatus {
        asked_ms: (NOW_MS - 50, NOW_MS + 50),
        host: parsed(
            json!({ "now_ms": NOW_MS, "virtual_machine": false, "keys_on_data_volume": false, "ports": ports }),
        ),
        clock: Some(Clock { offset_ms: Some(-20), cluster_time_offset_ms: 0, wrong: false }),
        mesh: Some(Mesh { certificate_expires_s: Some(expires_s), peers: parsed(json!(peers)), ..Mesh::default() }),
        may_hold_leases: Some(true),
        is_below_reserve: false,
        is_quarantined: false,
        witnesses: vec![Witness::default()],
        seal: Ok(seal),
    };
    let record = Some(Record { region: region.to_owned(), address: format!("{name}.example.org:9700") });
    Member { replica, name, record, is_arbiter: false, status: Ok(status) }
}

fn passed(age_days: u64) -> Option<Run> {
    let mut run = Run::default();
    run.began_ms = (NOW_S - age_days * DAY_S) * 1000;
    Some(run)
}

/// A weekly backup and a quarterly drill, which are older than the limits for those without a schedule.
fn sound_backups() -> Box<Backups> {
    let drill = Some(DrillSchedule { every_s: 90 * DAY_S, on: "node-3".into(), scratch: None });
    let mut backups = Box::<Backups>::default();
    backups.schedule = Some(Schedule { drill, ..Schedule::new("s3://acme/entangle", 7 * DAY_S) });
    (backups.backup.last, backups.backup.last_success) = (passed(6), passed(6));
    (backups.drill.last, backups.drill.last_success) = (passed(40), passed(40));
    backups
}

fn sound() -> Facts {
    let members = (1..).zip(REGIONS).map(|(replica, region)| sound_member(replica, region)).collect();
    let listing = Listing { faults: 1, maintenance: None, members, candidates: Vec::new() };
    let verdict = json!({ "id": 1, "name": "root", "state": "healthy", "problems": [] });
    let losses = REGIONS.map(|region| json!({ "region": region, "serves": true, "keeps_writes": true, "reasons": [] }));
    Facts {
        now_ms: NOW_MS,
        endpoint: "https://s3.example.org".parse().unwrap(),
        endpoint_expires_s: Some(Ok(NOW_S + 60 * DAY_S)),
        health: parsed(json!({ "state": "healthy", "groups": [verdict], "last_backup_ms": NOW_MS - 1000 })),
        regions: parsed(json!(losses)),
        spaces: parsed(json!([{
            "group": 1, "name": "root", "capacity_bytes": 2048, "available_bytes": 1024, "full_in_seconds": 365 * DAY_S,
            "full_members": [], "rebuild_shortfall_bytes": 0,
        }])),
        groups: vec![Group { id: 1, name: None, listing: Ok(listing) }],
        backup_key: Ok(BackupKey::default()),
        backups: Ok(sound_backups()),
        kit_on_host: None,
        file: None,
        kit: Some(KitState::Current { id: "k".into(), created_ms: NOW_MS }),
    }
}

fn listing(facts: &mut Facts) -> &mut Listing {
    facts.groups[0].listing.as_mut().unwrap()
}

/// The member that the tests spoil.
fn member(facts: &mut Facts) -> &mut Member {
    &mut listing(facts).members[1]
}

fn record(facts: &mut Facts) -> &mut Record {
    member(facts).record.as_mut().unwrap()
}

fn status(facts: &mut Facts) -> &mut MemberStatus {
    member(facts).status.as_mut().unwrap()
}

fn host(facts: &mut Facts) -> &mut Host {
    status(facts).host.as_mut().unwrap()
}

fn clock(facts: &mut Facts) -> &mut Clock {
    status(facts).clock.as_mut().unwrap()
}

fn mesh(facts: &mut Facts) -> &mut Mesh {
    status(facts).mesh.as_mut().unwrap()
}

fn record_of(facts: &mut Facts) -> &mut Backups {
    facts.backups.as_mut().unwrap()
}

fn last(task: &mut TaskStatus) -> &mut Run {
    task.last.as_mut().unwrap()
}

fn expire(facts: &mut Facts, expires_s: Option<u64>) {
    host(facts).ports[0].certificate.as_mut().unwrap().expires_s = expires_s;
}

fn findings(spoil: Spoil) -> Vec<Finding> {
    let mut facts = sound();
    spoil(&mut facts);
    run(&facts, Check::value_variants())
}

fn reported(spoil: Spoil, chosen: &[Check]) -> Report {
    let mut facts = sound();
    spoil(&mut facts);
    report::of(&facts, chosen, run(&facts, chosen), Style::default())
}

/// Each case gives one finding, whose message or command has the text.
#[track_caller]
fn expect(check: Check, cases: &[(Spoil, Level, &str)]) {
    for (spoil, level, text) in cases {
        let found = findings(*spoil);
        let [only] = &found[..] else { panic!("{text}: {found:?}") };
        assert!(only.check == check && only.level == *level, "{text}: {only:?}");
        assert!(format!("{} {}", only.message, only.command).contains(text), "{text}: {only:?}");
        let (page, _) = only.see.split_once('#').unwrap_or((only.see, ""));
        assert!(std::path::Path::new("../..").join(page).is_file(), "{page}");
    }
}

#[test]
fn the_exit_code_follows_the_worst_finding() {
    let all = Check::value_variants();
    assert_eq!(reported(|_| {}, all).exit, Exit::Done);
    let undrilled: Spoil = |facts| record_of(facts).drill.last_success = None;
    assert_eq!(reported(undrilled, all).exit, Exit::Unavailable);
    let both = reported(
        |facts| {
            record_of(facts).drill.last_success = None;
            facts.regions[0].serves = Some(false);
        },
        all,
    );
    assert!(both.exit == Exit::Failed && both.text.find("warning  regions") < both.text.find("unknown  drill"));
    let skipped = reported(undrilled, &[Check::Health]);
    assert!(skipped.exit == Exit::Done && skipped.text.contains("ok       health\nskipped  addresses"), "{skipped:?}");
}

#[test]
fn a_member_or_group_that_has_not_reported_passes_no_check() {
    let unknown = |spoil: Spoil, subject: &str| {
        let found = findings(spoil);
        assert!(found.iter().all(|finding| finding.level == Unknown && finding.subjects == [subject]), "{found:?}");
        let mut checks: Vec<Check> = found.iter().map(|finding| finding.check).collect();
        checks.dedup();
        checks
    };
    let of_members =
        [Check::Health, Check::Addresses, Check::Clocks, Check::Certificates, Check::Space, Check::Keys, Check::Leases];
    let silent: Spoil = |facts| member(facts).status = Err("no response\nok".to_owned());
    assert_eq!(unknown(silent, "node-2"), of_members);
    let text = reported(silent, Check::value_variants()).text;
    assert_eq!(text.matches(r"no response\nok").count(), 1, "{text}");

    let old = [Check::Clocks, Check::Certificates, Check::Keys, Check::Leases];
    assert_eq!(unknown(|facts| status(facts).host = None, "node-2"), old);
    let lost: Spoil = |facts| facts.groups.push(Group { id: 2, name: Some("eu".into()), listing: Err("down".into()) });
    assert_eq!(unknown(lost, "group eu").len(), Check::value_variants().len() - 3, "all but the checks of backups");
}

#[test]
fn health() {
    expect(
        Check::Health,
        &[
            (|facts| facts.health.as_mut().unwrap().groups[0].state = HealthState::Degraded, Problem, "is degraded"),
            (|facts| facts.health.as_mut().unwrap().groups[0].state = "new".into(), Unknown, "is new"),
            (|facts| status(facts).is_quarantined = true, Warning, "quarantine"),
            (|facts| status(facts).witnesses[0].contradicted = true, Problem, "contradicts"),
            (|facts| status(facts).witnesses[0].trouble = Some("down".into()), Warning, "does not cosign: down"),
            (|facts| listing(facts).maintenance = Some(2), Warning, "entangle cluster maintenance end node-2"),
        ],
    );
}

#[test]
fn addresses() {
    fn detour(facts: &mut Facts) {
        let link = json!({ "replica": 1, "connected": true, "reason": "direct_down", "forwards": false, "qkd": "off" });
        let node = json!({ "replica": 2, "name": "node-2", "region": "paris", "links": [link] });
        mesh(facts).topology = parsed(json!({ "replica": 2, "relay_cost_us": 0, "nodes": [node] }));
    }
    expect(
        Check::Addresses,
        &[
            (|facts| record(facts).address.clear(), Warning, "no mesh address"),
            (|facts| record(facts).address = "[::1]:9700".into(), Problem, "loopback"),
            (|facts| record(facts).address = "0.0.0.0:9700".into(), Problem, "maintenance begin node-2"),
            (|facts| record(facts).address = "node-1.example.org:9700".into(), Problem, "Several members"),
            (|facts| mesh(facts).peers[0].up = false, Problem, "entangle mesh explain node-2 node-1"),
            (|facts| mesh(facts).peers[1].udp_fault = Some(UdpFault::Blocked), Warning, "node-3 has fallen back"),
            (detour, Problem, "depends on a relay"),
        ],
    );
}

#[test]
fn regions() {
    expect(
        Check::Regions,
        &[
            (|facts| record(facts).region = "London".into(), Problem, "London and london"),
            (|facts| facts.regions[0].serves = Some(false), Warning, "london would cause an outage"),
            (|facts| facts.regions[0].keeps_writes = Some(false), Warning, "would lose acknowledged writes"),
            (|facts| facts.regions[0].keeps_writes = None, Unknown, "unknown cost"),
            (|facts| facts.regions.clear(), Unknown, "has not reported"),
        ],
    );
}

#[test]
fn clocks() {
    expect(
        Check::Clocks,
        &[
            (|facts| clock(facts).wrong = true, Problem, "not ready"),
            (|facts| clock(facts).offset_ms = Some(-301), Warning, "by 301 ms"),
            (|facts| clock(facts).offset_ms = None, Unknown, "no other member"),
            (|facts| clock(facts).cluster_time_offset_ms = -61_000, Warning, "cluster time is 61 s"),
            (|facts| host(facts).now_ms -= 9_050, Warning, "by 9 s from that of the machine"),
            (|facts| host(facts).now_ms += 9_050, Warning, "by 9 s from that of the machine"),
        ],
    );
    assert_eq!(findings(|facts| status(facts).asked_ms = (NOW_MS - 9000, NOW_MS + 9000)), [], "a slow response");
}

#[test]
fn certificates() {
    fn issue(facts: &mut Facts, member: usize, fingerprint: &str) {
        let host = listing(facts).members[member].status.as_mut().unwrap().host.as_mut().unwrap();
        host.ports[0].certificate.as_mut().unwrap().ca_fingerprint = Some(fingerprint.to_owned());
    }
    fn unrenewed(facts: &mut Facts) {
        issue(facts, 1, "sha256:a");
        expire(facts, Some(NOW_S + DAY_S));
    }
    fn two_cas(facts: &mut Facts) {
        issue(facts, 0, "sha256:a");
        issue(facts, 1, "sha256:b");
    }
    expect(
        Check::Certificates,
        &[
            (|facts| expire(facts, Some(NOW_S + 13 * DAY_S)), Warning, "cp NEW-CERT '/etc/my cert.pem'"),
            (|facts| expire(facts, Some(NOW_S - 1)), Problem, "s3 port expired"),
            (unrenewed, Warning, "has failed to renew it. Check its clock"),
            (two_cas, Problem, "different private CAs (sha256:a, sha256:b)"),
            (|facts| expire(facts, None), Unknown, "cannot read the dates"),
            (|facts| host(facts).ports[0].certificate = None, Warning, "without HTTPS"),
            (|facts| mesh(facts).certificate_expires_s = Some(NOW_S + 5), Warning, "mesh certificate expires"),
            (|facts| facts.endpoint_expires_s = Some(Ok(NOW_S + 5)), Warning, "that clients see expires"),
            (|facts| facts.endpoint_expires_s = Some(Err("reset".into())), Unknown, "reset"),
            (|facts| facts.endpoint_expires_s = None, Warning, "does not use HTTPS"),
        ],
    );
}

#[test]
fn space() {
    expect(
        Check::Space,
        &[
            (|facts| facts.spaces[0].full_members = vec![2], Problem, "entangle disk add DIR --node node-2"),
            (|facts| status(facts).is_below_reserve = true, Problem, "is full"),
            (|facts| facts.spaces[0].full_in_seconds = Some(6 * DAY_S), Warning, "full in 6 days"),
            (
                |facts| {
                    let space = &mut facts.spaces[0];
                    (space.full_in_seconds, space.available_bytes) = (None, 300);
                },
                Unknown,
                "an hour of samples",
            ),
            (|facts| facts.spaces[0].rebuild_shortfall_bytes = Some(7), Warning, "would lack 7 B"),
            (|facts| facts.spaces[0].rebuild_shortfall_bytes = None, Unknown, "repair"),
            (|facts| facts.spaces.clear(), Unknown, "has not reported"),
        ],
    );
    assert_eq!(findings(|facts| facts.spaces[0].full_in_seconds = None), [], "a new cluster that is half empty");
}

#[test]
fn scheduled_backups() {
    expect(
        Check::Backups,
        &[
            (|facts| last(&mut record_of(facts).backup).error = Some("denied".into()), Problem, "has failed: denied"),
            (|facts| last(&mut record_of(facts).backup).warning = Some("locked".into()), Warning, "locked"),
            (|facts| record_of(facts).backup.overdue = true, Problem, "backup is overdue"),
            (|facts| record_of(facts).verification.overdue = true, Problem, "run --verify"),
            (|facts| record_of(facts).backup = TaskStatus::default(), Unknown, "has not finished"),
            (|facts| record_of(facts).suspended = Some("quarantine".into()), Problem, "do not run: quarantine"),
        ],
    );
    let unread = findings(|facts| (facts.backups, facts.kit) = (Err("down".into()), None));
    let unread: Vec<_> = unread.iter().map(|finding| (finding.check, finding.level)).collect();
    assert_eq!(unread, [Check::Backups, Check::Drill, Check::Kit].map(|check| (check, Unknown)));
}

#[test]
fn backups_without_a_schedule() {
    let cases: [(Spoil, &[Level]); 5] = [
        (|_| {}, &[]),
        (|facts| facts.health.as_mut().unwrap().last_backup_ms = None, &[Problem]),
        (|facts| facts.health.as_mut().unwrap().last_backup_ms = Some(NOW_MS - 3000 * DAY_S), &[Problem]),
        (|facts| facts.backup_key.as_mut().unwrap().warning = Some("rotated".into()), &[Warning]),
        (|facts| facts.backup_key = Err("down".into()), &[Unknown]),
    ];
    for (spoil, levels) in cases {
        let mut facts = sound();
        record_of(&mut facts).schedule = None;
        spoil(&mut facts);
        let found = run(&facts, &[Check::Backups]);
        assert_eq!(found.iter().map(|finding| finding.level).collect::<Vec<_>>(), levels, "{found:?}");
    }
}

#[test]
fn the_drill_and_the_kit() {
    fn unschedule(facts: &mut Facts, last_success: Option<Run>) {
        record_of(facts).schedule.as_mut().unwrap().drill = None;
        record_of(facts).drill.last_success = last_success;
    }
    expect(
        Check::Drill,
        &[
            (|facts| last(&mut record_of(facts).drill).error = Some("wrong key".into()), Problem, "wrong key"),
            (|facts| record_of(facts).drill.overdue = true, Problem, "run --drill"),
            (|facts| record_of(facts).drill = TaskStatus::default(), Unknown, "has not finished"),
            (|facts| unschedule(facts, None), Warning, "entangle drill --kit FILE --report"),
            (|facts| unschedule(facts, passed(31)), Warning, "31 days ago"),
        ],
    );
    assert_eq!(findings(|facts| unschedule(facts, passed(29))), []);
    expect(
        Check::Kit,
        &[
            (|facts| facts.kit_on_host = Some("it is here".into()), Warning, "it is here"),
            (|facts| facts.kit = Some(KitState::Missing), Problem, "entangle kit write FILE"),
            (|facts| facts.kit = Some(KitState::NoSchedule), Warning, "does not back itself up"),
            (
                |facts| facts.kit = Some(KitState::Outdated { id: "k".into(), created_ms: 0, reason: "a key".into() }),
                Warning,
                "out of date: a key",
            ),
        ],
    );
}

#[test]
fn keys() {
    fn seal(facts: &mut Facts, state: &str) {
        let seal = status(facts).seal.as_mut().unwrap();
        (seal.sealed, seal.state) = (true, state.to_owned());
    }
    expect(
        Check::Keys,
        &[
            (|facts| host(facts).keys_on_data_volume = Some(true), Warning, "entangle seal on"),
            (|facts| host(facts).keys_on_data_volume = None, Unknown, "which volume"),
            (|facts| status(facts).seal = Err("denied".into()), Unknown, "denied"),
            (|facts| seal(facts, "sealed"), Problem, "exposes"),
            (|facts| listing(facts).candidates.push((4, "a b; c".into())), Warning, "cluster add 'a b; c'"),
        ],
    );
    let found = findings(|facts| seal(facts, "blocked"));
    let subjects: Vec<_> = found.iter().map(|finding| finding.subjects.join(" ")).collect();
    assert_eq!(subjects, ["node-1 node-3", "node-2"], "{found:?}");
}

#[test]
fn leases() {
    expect(
        Check::Leases,
        &[
            (|facts| host(facts).virtual_machine = Some(true), Warning, "leases.hold = false"),
            (|facts| host(facts).virtual_machine = None, Unknown, "cannot tell"),
        ],
    );
    let harmless: [Spoil; 3] = [
        |facts| status(facts).may_hold_leases = Some(false),
        |facts| member(facts).is_arbiter = true,
        |facts| listing(facts).members.retain(|member| member.replica == 2),
    ];
    for change in harmless {
        let mut facts = sound();
        host(&mut facts).virtual_machine = Some(true);
        change(&mut facts);
        assert_eq!(run(&facts, &[Check::Leases]), []);
    }
}
