//! The first configuration, and access keys.

use catalog::query;
use types::command::{AdmitNode, BeginEpoch, DeleteAccessKey, Genesis, Member, Operate, PutAccessKey, PutNode};
use types::fact::{FactKind, FactOutcome};
use types::identity::{
    IdentityChange, PreviousSecret, PutKey, Rights, Role, Rotation, RotationStage, TrustedClaim, WebIdentity,
};
use types::{ClusterId, Command, Op, Outcome, Refusal, ReplicaId};

use crate::common::World;
use crate::common::ops::*;

fn genesis() -> Genesis {
    Genesis {
        cluster: ClusterId([1; 16]),
        origin: "example.org/log".to_owned(),
        members: vec![Member { replica: ReplicaId(1), name: "node-1".to_owned(), key: [2; 32] }],
        quorum: 1,
    }
}

#[test]
fn the_first_configuration_is_written_once() {
    let mut world = World::empty();
    assert_eq!(world.run(Op::Genesis(genesis())), Outcome::Done);
    let fact = world.last.as_ref().unwrap().facts[0].clone();
    assert_eq!((fact.kind, fact.outcome), (FactKind::Genesis, FactOutcome::Applied));
    let told = Command::from_bytes(fact.detail.configuration.as_ref().unwrap()).unwrap();
    assert_eq!(told.op, Op::Genesis(genesis()));
    assert_eq!(query::genesis(&world.state).unwrap().unwrap().genesis, genesis());
    assert!(matches!(world.refused(Op::Genesis(genesis())), Refusal::Invalid(_)));
}

#[test]
fn a_first_configuration_must_make_sense() {
    let member = |replica| Member { replica: ReplicaId(replica), name: "n".to_owned(), key: [0; 32] };
    let wrong = [
        Genesis { members: Vec::new(), quorum: 0, ..genesis() },
        Genesis { quorum: 0, ..genesis() },
        Genesis { quorum: 2, ..genesis() },
        Genesis { members: vec![member(2), member(1)], ..genesis() },
        Genesis { members: vec![member(1), member(1)], ..genesis() },
        Genesis { members: (0..33).map(member).collect(), ..genesis() },
        Genesis { origin: String::new(), ..genesis() },
    ];
    for genesis in wrong {
        assert!(matches!(World::empty().refused(Op::Genesis(genesis)), Refusal::Invalid(_)));
    }
}

#[test]
fn the_last_access_key_cannot_be_removed() {
    let mut world = World::empty();
    assert_eq!(world.refused(delete_key("one")), Refusal::NoSuchAccessKey);
    assert_eq!(world.run(put_key("one")), Outcome::Done);
    assert_eq!(world.refused(delete_key("one")), Refusal::LastAccessKey);
    assert_eq!(world.run(put_key("two")), Outcome::Done);
    assert_eq!(world.run(delete_key("one")), Outcome::Done);
    assert_eq!(world.refused(delete_key("two")), Refusal::LastAccessKey);
    let ids: Vec<_> = query::access_keys(&world.state).unwrap().into_iter().map(|(id, _)| id).collect();
    assert_eq!(ids, ["two"]);
    assert_eq!(query::access_key(&world.state, "two").unwrap().unwrap().sealed, "sealed");
}

#[test]
fn replaced_and_removed_secrets_are_kept_from_cluster_version_8() {
    let put = |id: &str, sealed: &'static str| {
        Op::PutAccessKey(PutAccessKey { access_key: id.to_owned(), sealed: sealed.into(), description: String::new() })
    };
    for (cluster_version, kept) in [(7, &[][..]), (8, &["first", "second"])] {
        let mut world = World::new();
        world.logic = cluster_version;
        let remove = Op::DeleteAccessKey(DeleteAccessKey { access_key: "app".to_owned() });
        for op in [put("app2", "other"), put("app", "first"), put("app", "first"), put("app", "second"), remove] {
            assert_eq!(world.run(op), Outcome::Done);
        }
        assert_eq!(query::retired_secrets(&world.state, "app").unwrap(), kept);
        assert!(query::retired_secrets(&world.state, "app2").unwrap().is_empty());
    }
}

#[test]
fn a_secret_that_was_rotated_before_cluster_version_8_is_kept_with_its_successor() {
    let mut world = World::new();
    world.logic = 7;
    world.run(put_key("other"));
    let rotated = PutKey {
        access_key: "app".to_owned(),
        replaces: None,
        sealed: "second".into(),
        description: String::new(),
        rights: Rights::administrator(),
        expires_ms: None,
        previous: Some(PreviousSecret { sealed: "first".into(), until_ms: 1 }),
        disabled: false,
        implies_rights: false,
    };
    assert_eq!(world.run(Op::ChangeIdentity(Box::new(IdentityChange::PutKey(rotated)))), Outcome::Done);
    world.logic = 8;
    assert_eq!(world.run(Op::DeleteAccessKey(DeleteAccessKey { access_key: "app".to_owned() })), Outcome::Done);
    assert_eq!(query::retired_secrets(&world.state, "app").unwrap(), ["first", "second"]);
}

#[test]
fn no_fact_tells_a_secret_not_even_a_sealed_one() {
    let mut world = World::empty();
    world.run(put_key("one"));
    let fact = &world.last.as_ref().unwrap().facts[0];
    assert_eq!((fact.kind, fact.bucket.as_str(), fact.key.as_str()), (FactKind::KeyPut, "", "one"));
    assert_eq!(fact.detail.configuration, None);
}

#[test]
fn a_complete_rotation_counts_from_its_first_stage() {
    for logic in [7, 8] {
        let (mut world, mut first) = (World::empty(), None);
        world.logic = logic;
        for stage in [RotationStage::Prepared, RotationStage::Active, RotationStage::Done] {
            assert_eq!(query::complete_rotation_start(&world.state).unwrap(), None);
            let change = IdentityChange::Rotate(Rotation { commitment: [1; 32], stage });
            assert_eq!(world.run(Op::ChangeIdentity(Box::new(change))), Outcome::Done);
            first = first.or(query::rotation_order(&world.state).unwrap());
        }
        assert_eq!(query::complete_rotation_start(&world.state).unwrap(), first.filter(|_| logic == 8));
    }
}

fn admit(token: u8, identity: u8, label: &str) -> AdmitNode {
    AdmitNode {
        token: [token; 32],
        expires_s: 2_000_000_000,
        identity: [identity; 32],
        key: [identity; 32],
        region: "us-east4".to_owned(),
        mesh: String::new(),
        label: label.to_owned(),
        succeeds: None,
    }
}

#[test]
fn a_name_passes_only_from_its_newest_holder() {
    let mut world = World::empty();
    world.run(Op::Genesis(genesis()));
    assert_eq!(world.run(Op::AdmitNode(admit(1, 1, "a"))), Outcome::Admitted(ReplicaId(2)));
    let successor =
        |token, old| Op::AdmitNode(AdmitNode { succeeds: Some(ReplicaId(old)), ..admit(token, token, "a") });
    assert_eq!(catalog::logic_needed(&successor(2, 2)), 6);
    assert_eq!(world.refused(successor(2, 1)), Refusal::NameTaken(ReplicaId(2)));
    assert_eq!(world.run(successor(2, 2)), Outcome::Admitted(ReplicaId(3)));
    assert_eq!(world.refused(successor(3, 2)), Refusal::NameTaken(ReplicaId(3)), "two nodes race for one name");
    assert_eq!(world.run(successor(3, 3)), Outcome::Admitted(ReplicaId(4)));
    let keys: Vec<u8> = query::nodes(&world.state).unwrap().iter().map(|row| row.node.member.key[0]).collect();
    assert_eq!(keys, [1, 2, 3], "the earlier holders keep their keys");
}

#[test]
fn a_node_is_taken_in_once_for_each_token_and_no_number_is_given_twice() {
    let mut world = World::empty();
    let op = |token, identity, label| Op::AdmitNode(admit(token, identity, label));
    assert!(matches!(world.refused(op(1, 1, "a")), Refusal::Invalid(_)), "there is no group yet");
    world.run(Op::Genesis(genesis()));
    assert_eq!(world.run(op(1, 1, "a")), Outcome::Admitted(ReplicaId(2)));
    let row = query::nodes(&world.state).unwrap().remove(0).node;
    let name = format!("{}.entangle/replica/2", ClusterId([1; 16]));
    assert_eq!(row.member, Member { replica: ReplicaId(2), name, key: [1; 32] });
    let fact = world.last.as_ref().unwrap().facts[0].clone();
    assert_eq!((fact.kind, fact.key.as_str()), (FactKind::NodePut, "2"));
    // Its answer was lost; another one with the same token is refused.
    assert_eq!(world.run(op(1, 1, "a")), Outcome::Admitted(ReplicaId(2)));
    assert_eq!(world.refused(op(1, 2, "b")), Refusal::TokenUsed);
    assert_eq!(world.refused(op(2, 2, "a")), Refusal::NameTaken(ReplicaId(2)));
    assert_eq!(world.run(op(2, 2, "b")), Outcome::Admitted(ReplicaId(3)));
    // What was a member, or stands in the directory, has had its number.
    let begin = BeginEpoch { membership: vec![1], members: vec![ReplicaId(1), ReplicaId(7)] };
    world.run(Op::BeginEpoch(begin));
    assert_eq!(world.run(op(3, 3, "c")), Outcome::Admitted(ReplicaId(8)));
    let member = Member { replica: ReplicaId(20), name: "n".to_owned(), key: [9; 32] };
    let put = PutNode { member, region: String::new(), mesh: String::new(), label: "d".to_owned() };
    world.run(Op::PutNode(put));
    assert_eq!(world.run(op(4, 4, "e")), Outcome::Admitted(ReplicaId(21)));
}

#[test]
fn a_forgotten_node_stays_forgotten_and_keeps_its_number() {
    let mut world = World::empty();
    world.run(Op::Genesis(genesis()));
    let forget = |replica| Op::Operate(Operate::ForgetNode(ReplicaId(replica)));
    assert_eq!(catalog::logic_needed(&forget(3)), 9);
    world.run(Op::AdmitNode(admit(1, 1, "a")));
    world.run(Op::AdmitNode(admit(2, 2, "b")));
    world.run(Op::BeginEpoch(BeginEpoch { membership: vec![1], members: vec![ReplicaId(1), ReplicaId(2)] }));
    for member_or_unknown in [1, 2, 4] {
        assert!(matches!(world.refused(forget(member_or_unknown)), Refusal::Invalid(_)), "{member_or_unknown}");
    }
    let last = |world: &World| query::nodes(&world.state).unwrap().pop().unwrap();
    // Members of every build must store the same bytes for a node that is not forgotten: an array of two fields.
    assert_eq!(minicbor::to_vec(last(&world)).unwrap()[0], 0x82);
    assert_eq!(world.run(forget(3)), Outcome::Done);
    let row = last(&world);
    assert!(row.forgotten.is_some());
    assert_eq!(world.run(forget(3)), Outcome::Done);
    world.run(Op::PutNode(row.node));
    assert_eq!(last(&world).forgotten, row.forgotten);
    assert_eq!(world.run(Op::AdmitNode(admit(3, 3, "c"))), Outcome::Admitted(ReplicaId(4)));
}

#[test]
fn a_token_that_expired_is_refused_and_forgotten() {
    let mut world = World::empty();
    world.run(Op::Genesis(genesis()));
    let now_s = world.now.unix_ms() / 1000;
    let short = AdmitNode { expires_s: now_s + 2, ..admit(1, 1, "a") };
    assert_eq!(world.run(Op::AdmitNode(short.clone())), Outcome::Admitted(ReplicaId(2)));
    let tokens = |world: &World| {
        world.state.rows[&types::state::Table::Catalog].keys().filter(|key| key.first() == Some(&b't')).count()
    };
    assert_eq!(tokens(&world), 1);
    world.now = world.now.plus_ns(5_000_000_000);
    assert_eq!(world.refused(Op::AdmitNode(short)), Refusal::TokenExpired);
    assert_eq!(world.run(Op::AdmitNode(admit(2, 2, "b"))), Outcome::Admitted(ReplicaId(3)));
    assert_eq!(tokens(&world), 1, "the mark of the expired one is gone");
}

#[test]
fn only_a_role_with_claims_needs_cluster_version_7() {
    let trust =
        |claims| WebIdentity { issuer: "i".into(), audience: "a".into(), subjects: Vec::new(), ca: None, claims };
    let needed = |trust| {
        let role = Role { web_identity: Some(trust), ..Role::default() };
        catalog::logic_needed(&Op::ChangeIdentity(Box::new(IdentityChange::PutRole(role))))
    };
    let claims = vec![TrustedClaim { name: "groups".into(), values: vec!["ops".into()] }];
    assert_eq!((needed(trust(None)), needed(trust(Some(claims)))), (5, 7));
    // Members of every build must store the same bytes for a role without claims.
    assert_eq!(minicbor::to_vec(trust(None)).unwrap(), b"\x83\x61i\x61a\x80");
}

#[test]
fn strict_mode_refuses_implied_rights_when_the_command_is_executed() {
    let mut world = World::new();
    world.logic = types::versions::LOGIC_WITH_STRICT_EXECUTION;
    let add = |id: &str, implies_rights| {
        let put = PutKey {
            access_key: id.to_owned(),
            replaces: None,
            sealed: "secret".into(),
            description: String::new(),
            rights: Rights::administrator(),
            expires_ms: None,
            previous: None,
            disabled: false,
            implies_rights,
        };
        Op::ChangeIdentity(Box::new(IdentityChange::PutKey(put)))
    };
    assert_eq!(catalog::logic_needed(&add("early", true)), world.logic);
    assert_eq!(world.run(add("early", true)), Outcome::Done);
    assert_eq!(world.run(Op::Operate(Operate::SetStrict(true))), Outcome::Done);
    assert_eq!(world.run(add("late", true)), Outcome::Refused(Refusal::AccessChanged));
    assert!(query::access_key(&world.state, "late").unwrap().is_none());
    assert_eq!(world.run(add("stated", false)), Outcome::Done);
}
