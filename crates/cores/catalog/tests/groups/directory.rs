//! Groups, locations, regions and replica numbers.

use types::command::{AdmitNode, Operate, QkdPolicy};
use types::groups::GroupState;
use types::state::Table;
use types::storage::{ConfigureStorage, VaultSpec};

use super::*;

fn admit(token: u8, region: &str) -> Op {
    Op::AdmitNode(AdmitNode {
        token: [token; 32],
        expires_s: u64::MAX,
        identity: [token; 32],
        key: [token; 32],
        region: region.to_owned(),
        mesh: String::new(),
        label: format!("node-{token}"),
        succeeds: None,
    })
}

fn vault(region: &str) -> Op {
    let vault = VaultSpec { name: "vault".into(), url: "s3://vault".into(), region: region.into(), endpoint: None };
    Op::ConfigureStorage(ConfigureStorage::AddVault { vault, sealed_key: vec![1].into() })
}

#[test]
fn a_single_group_has_none_of_the_rows() {
    let mut cluster = Cluster::single();
    cluster.done(ROOT, create(BUCKET, "anywhere"));
    assert_eq!(cluster.bucket(ROOT, BUCKET).unwrap().hosting, None);
    cluster.done(ROOT, ops::delete_bucket(BUCKET));
    assert!(cluster.state(ROOT).rows[&Table::Catalog].keys().all(|key| key[0] != b'X'));
    // A rescued root cannot know that it is the only group.
    cluster.done(ROOT, GroupOp::Restored { founder: ReplicaId(2) });
    assert!(cluster.state(ROOT).rows[&Table::Catalog].keys().all(|key| key[0] != b'X' || key[..] == b"Xr"[..]));
    assert_eq!(groups::awaited(cluster.state(ROOT), &ops::delete_key("admin")).unwrap(), None);
    assert_eq!(catalog::logic_needed(&add("eu", 1)), catalog::LOGIC_WITH_GROUPS);
}

#[test]
fn a_group_gets_buckets_once_it_has_its_members_and_a_copy() {
    let mut cluster = Cluster::single();
    for _ in 0..2 {
        assert_eq!(cluster.at(ROOT).run(add("eu", 2)), Outcome::Group(EU));
    }
    assert_eq!(cluster.refused(ROOT, add("eu", 3)), because(GroupRefusal::Exists));
    assert_eq!(cluster.refused(ROOT, add("root", 1)), because(GroupRefusal::Exists));
    cluster.invalid(ROOT, add("7", 1), "begins with a letter");
    cluster.done(ROOT, put_location("eu", &[EU], 1));

    let founder = node(ReplicaId(200_001), "eu");
    cluster.invalid(ROOT, found(EU, node(ReplicaId(200_001), "us"), 1), "limited to the regions eu");
    cluster.invalid(ROOT, found(EU, node(ReplicaId(300_001), "eu"), 1), "outside the range");
    cluster.done(ROOT, found(EU, founder.clone(), 1));
    let row = cluster.row(EU);
    cluster.done(ROOT, found(EU, founder.clone(), 1));
    assert_eq!(cluster.row(EU), row);
    let rival = PutNode { member: Member { key: [9; 32], ..founder.member.clone() }, ..founder };
    assert_eq!(cluster.refused(ROOT, found(EU, rival, 1)), because(GroupRefusal::Replaced));

    cluster.worlds.push(World::empty());
    cluster.done(EU, genesis(EU));
    assert!(cluster.standing(EU).is_stale);
    assert_eq!(cluster.refused(EU, admit(1, "eu")), because(GroupRefusal::Stale));
    cluster.sync(EU);
    assert!(!cluster.standing(EU).is_stale && cluster.has_key(EU, "admin"));
    assert_eq!(cluster.refused(ROOT, create(BUCKET, "eu")), because(GroupRefusal::Forming));

    assert_eq!(cluster.at(EU).run(admit(1, "eu")), Outcome::Admitted(ReplicaId(200_002)));
    let members = [ReplicaId(200_001), ReplicaId(200_002)];
    let local = Local { epoch: Epoch(2), members: &members, logic: LOGIC_VERSION, rotation: None };
    let report = steps::report(cluster.state(EU), &local).unwrap().unwrap();
    let version = groups::map_version(cluster.state(ROOT)).unwrap();
    assert_eq!(cluster.ask(&report), Reply::Current);
    assert_eq!(steps::confirmation(cluster.state(ROOT), &report).unwrap(), None, "an idle group costs no command");
    let map = groups::map(cluster.state(ROOT), &[ReplicaId(1)]).unwrap();
    assert!(Some(map.version) > version);
    let eu = map.find_group("2").unwrap();
    assert_eq!((eu.state, eu.members.len(), map.groups[0].members.len()), (GroupState::Complete, 2, 1));
    cluster.done(ROOT, create(BUCKET, "eu"));
}

#[test]
fn nodes_and_vaults_stay_in_the_regions_and_numbers_of_their_group() {
    let mut cluster = Cluster::new();
    for op in [admit(1, "us"), vault("us"), Op::PutNode(node(ReplicaId(200_001), "us"))] {
        cluster.invalid(EU, op, "limited to the regions eu");
    }
    cluster.done(EU, vault("eu"));
    let added = cluster.row(EU).profile.added.timestamp.0;
    assert!(query::storage(cluster.state(EU)).unwrap().vaults[0].folder.ends_with(&format!("-{added:x}/vault")));
    cluster.done(ROOT, vault("anywhere"));
    cluster.invalid(EU, Op::PutNode(node(ReplicaId(5), "eu")), "outside the range");
    cluster.invalid(ROOT, Op::PutNode(node(ReplicaId(200_005), "eu")), "outside the range");
    cluster.done(EU, Op::PutNode(node(ReplicaId(299_999), "eu")));
    cluster.invalid(EU, admit(1, "eu"), "outside the range");
}

#[test]
fn a_token_is_spent_once() {
    let mut cluster = Cluster::new();
    let spend = |identity, expires_s| GroupOp::SpendToken {
        token: [1; 32],
        expires_s,
        identity: [identity; 32],
        replica: EU.first_replica(),
    };
    assert_eq!(cluster.refused(US, spend(5, 1)), Refusal::TokenExpired);
    cluster.done(US, spend(5, u64::MAX));
    cluster.done(US, spend(5, u64::MAX));
    assert_eq!(cluster.refused(US, spend(6, u64::MAX)), Refusal::TokenUsed);
    assert_eq!(cluster.refused(US, admit(1, "us")), Refusal::TokenUsed);
}

#[test]
fn the_location_constraint_chooses_the_groups() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, put_location("either", &[EU, US], 1));
    let mut owners = |bucket: &str, constraint: &str| {
        cluster.done(ROOT, create(bucket, constraint));
        groups::route(cluster.state(ROOT), bucket).unwrap().map(|route| route.groups())
    };
    assert_eq!(owners("one", "either"), Some(vec![EU]));
    assert_eq!(owners("two", "either"), Some(vec![US]));
    assert_eq!(owners("three", "both"), Some(vec![EU, US]));
    assert_eq!(owners("four", "us-east-1"), None);
    assert_eq!(cluster.refused(ROOT, create("five", "europe")), because(GroupRefusal::UnknownLocation));

    cluster.done(ROOT, change_location(location("us", &[US], 1), true, true));
    cluster.done(ROOT, ops::create_bucket("five"));
    let facts = cluster.at(ROOT).last.take().unwrap().facts;
    let map = groups::map(cluster.state(ROOT), &[]).unwrap();
    assert_eq!((map.owner("five", "key"), map.owner("four", "key")), (US, ROOT));
    assert_eq!((facts[0].bucket.as_str(), facts[1].key.as_str()), ("five", "route/five"));
    assert_eq!(facts[1].detail.configuration, minicbor::to_vec(map.route("five").unwrap()).ok());
    let in_eu = (0..4000).filter(|number| map.owner("three", &format!("logs/{number}")) == EU).count();
    assert!((1900..2100).contains(&in_eu), "{in_eu}");
}

#[test]
fn what_is_in_use_cannot_be_changed_or_removed() {
    let mut cluster = Cluster::with_bucket("eu");
    assert_eq!(cluster.refused(ROOT, put_location("eu", &[US], 1)), because(GroupRefusal::Exists));
    assert_eq!(cluster.refused(ROOT, put_location("mars", &[GroupId(9)], 1)), because(GroupRefusal::NoSuchGroup));
    cluster.invalid(ROOT, put_location("wide", &[EU], 2), "at most one for each");
    let strict = |name, group| change_location(Location { strict: true, ..location(name, &[group], 1) }, false, true);
    cluster.invalid(ROOT, strict("home", ROOT), "needs groups with regions");
    cluster.invalid(ROOT, strict("eu", EU), "the bucket bucket needs");
    cluster.invalid(ROOT, change_location(location("eu", &[US], 1), false, true), "the bucket bucket needs");
    cluster.invalid(ROOT, GroupOp::RemoveLocation("eu".into()), "holds the bucket");
    let remove = GroupOp::Remove { group: EU, force: true };
    cluster.invalid(ROOT, remove.clone(), "holds buckets");
    assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Done);
    cluster.invalid(ROOT, remove.clone(), "is in the location");
    for name in ["eu", "both"] {
        cluster.done(ROOT, GroupOp::RemoveLocation(name.into()));
    }

    cluster.done(ROOT, ops::put_key("other"));
    cluster.done(ROOT, ops::delete_key("other"));
    let wait = groups::awaited(cluster.state(ROOT), &ops::delete_key("other")).unwrap().unwrap();
    cluster.sync(US);
    cluster.done(ROOT, remove);
    assert_eq!(groups::unconfirmed(cluster.state(ROOT), &wait).unwrap(), []);
    cluster.sync(EU);
    assert!(cluster.standing(EU).is_stale, "a removed group stops serving");
    assert_eq!(cluster.at(ROOT).run(add("eu", 1)), Outcome::Group(GroupId(4)));
}

#[test]
fn groups_and_required_qkd_exclude_each_other() {
    let require = Op::Operate(Operate::SetQkdPolicy(None, Some(QkdPolicy::Require)));
    Cluster::new().invalid(ROOT, require.clone(), "QKD");
    let mut cluster = Cluster::single();
    cluster.done(ROOT, require);
    cluster.invalid(ROOT, add("eu", 1), "QKD");
}

#[test]
fn the_root_is_upgraded_last() {
    let cluster = Cluster::new();
    let below = |logic| groups::groups_below(cluster.state(ROOT), logic).unwrap().len();
    assert_eq!((below(LOGIC_VERSION), below(LOGIC_VERSION + 1)), (0, 2));
    let reply = steps::reply(cluster.state(ROOT), &cluster.report(EU), LOGIC_VERSION + 1).unwrap();
    assert_eq!(reply, Reply::Outdated(LOGIC_VERSION + 1));
}

#[test]
fn a_report_without_an_address_does_not_erase_the_known_one() {
    let mut cluster = Cluster::new();
    let mut report = cluster.report(EU);
    for (reported, recorded) in [("first:9700", "first:9700"), ("", "first:9700"), ("moved:9700", "moved:9700")] {
        reported.clone_into(&mut report.members[0].mesh);
        cluster.ask(&report);
        assert_eq!(cluster.row(EU).members[0].mesh, recorded);
    }
}
