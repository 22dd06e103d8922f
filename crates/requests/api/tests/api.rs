//! The JSON form of requests, and the rules for unknown fields and values.
#![allow(clippy::unwrap_used)]

use api::Secret;
use api::cluster::{ChangeMembers, Leases, MemberChange, TokenRequest};
use api::identity::{KeyUpdate, NewKey, NewRole, Rights};
use api::objects::{Change, ChangeKind};
use api::storage::{Condition, StorageChange};
use api::transaction::{METADATA_LEN_MAX, OPERATIONS_MAX, Transaction};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, from_value, json};

fn refuses<T: DeserializeOwned>(document: Value) -> bool {
    from_value::<T>(document).is_err()
}

#[test]
fn requests_leave_out_the_fields_that_the_first_release_refuses() {
    assert_eq!(json!(NewKey::default()), json!({ "description": "" }));
    let replace = || MemberChange::Replace("a".into(), "b".into());
    assert_eq!(json!(ChangeMembers::from(replace())), json!({ "replace": ["a", "b"] }));
    let forced = json!({ "replace": ["a", "b"], "force": true });
    assert_eq!(json!(ChangeMembers { change: replace(), force: true }), forced);
    assert_eq!(from_value::<ChangeMembers>(forced).unwrap(), ChangeMembers { change: replace(), force: true });
}

#[test]
fn a_membership_request_has_exactly_one_change() {
    for request in [json!({}), json!({ "force": true }), json!({ "add": "a", "remove": "b" }), json!({ "drop": "a" })] {
        assert!(refuses::<ChangeMembers>(request.clone()), "{request}");
    }
}

#[test]
fn requests_refuse_unknown_fields_and_responses_ignore_them() {
    let rights = json!({ "admin": false, "monitor": false, "allow": [], "policy": null, "deny": ["*"] });
    assert!(refuses::<NewKey>(json!({ "rights": rights })));
    assert!(refuses::<NewRole>(json!({ "rights": rights })));
    assert!(refuses::<StorageChange>(json!({ "drain": { "name": "a", "now": true } })));
    assert!(refuses::<TokenRequest>(json!({ "role": "witness" })));
    assert!(refuses::<api::tokens::NewToken>(json!({ "role": "gateway", "read_only": true })));
    assert!(!refuses::<api::tokens::NewToken>(json!({ "role": "gateway", "days": 1, "data_only": true })));
    assert!(!refuses::<Rights>(rights));
}

#[test]
fn unknown_values_are_kept_and_printed_safely() {
    let condition: Condition = from_value(json!("frozen\u{1b}")).unwrap();
    assert_eq!(json!(condition), "frozen\u{1b}");
    assert_eq!(condition.to_string(), "frozen\\u{1b}");
    assert_eq!(from_value::<Condition>(json!("under_replicated")).unwrap(), Condition::UnderReplicated);
    for (leases, text) in [
        (Leases::Nobody, json!("nobody")),
        (Leases::Everyone, json!("everyone")),
        (Leases::These(vec!["a".into()]), json!(["a"])),
        (Leases::Other("nearest".into()), json!("nearest")),
    ] {
        assert_eq!(json!(leases), text);
        assert_eq!(from_value::<Leases>(text).unwrap(), leases);
    }
}

#[test]
fn null_differs_from_absent() {
    for (text, expires_ms) in [(json!({}), None), (json!({ "expires_ms": null }), Some(None))] {
        let update = KeyUpdate { expires_ms, ..KeyUpdate::default() };
        assert_eq!(json!(update), text);
        assert_eq!(from_value::<KeyUpdate>(text).unwrap(), update);
    }
    let event =
        json!({ "kind": "delete-marker", "bucket": "b", "key": "k", "order": "00", "time_ms": 1, "left": null });
    let change: Change = from_value(event.clone()).unwrap();
    assert_eq!((&change.kind, &change.left), (&ChangeKind::DeleteMarker, &Some(None)));
    assert_eq!(json!(change), event);
}

#[test]
fn transactions_are_bounded() {
    let transaction = |operations: usize, names: usize| {
        let metadata: Map<String, Value> = (0..names).map(|name| (name.to_string(), json!(""))).collect();
        json!({ "operations": vec![json!({ "put": { "bucket": "b", "key": "k", "metadata": metadata } }); operations] })
    };
    assert!(!refuses::<Transaction>(transaction(OPERATIONS_MAX, 0)));
    assert!(refuses::<Transaction>(transaction(OPERATIONS_MAX + 1, 0)));
    assert!(!refuses::<Transaction>(transaction(1, METADATA_LEN_MAX)));
    assert!(refuses::<Transaction>(transaction(1, METADATA_LEN_MAX + 1)));
}

#[test]
fn debug_hides_secrets() {
    let key = NewKey { secret_key: Some(Secret("do-not-show".into())), ..NewKey::default() };
    assert!(!format!("{key:?}").contains("do-not-show"));
    assert_eq!(json!(key)["secret_key"], "do-not-show");
}
