//! The shapes of translations. `tests/import` compares their effect with that of a real MinIO.

#![allow(clippy::unwrap_used)]

use access::{Action, CallerFacts, ConditionValues, Effect, Observed, PolicyQuery};

use super::*;

fn policy(statements: &[(&str, &str, &str)]) -> Value {
    let statement = |(effect, action, resource): &(&str, &str, &str)| json!({ "Effect": effect, "Principal": { "AWS": ["*"] }, "Action": [action], "Resource": [format!("{ARN}{resource}")] });
    json!({ "Statement": statements.iter().map(statement).collect::<Vec<_>>() })
}

fn translate(policy: &Value) -> Result<Translation, Untranslatable> {
    let mut translation = Translation::default();
    translation.add(policy, "ada").map(|()| translation)
}

/// The patterns on which an action is allowed, or denied.
fn patterns(translation: &Translation, is_denial: bool, action: &str) -> Vec<String> {
    let rules = translation.rules.iter().filter(|rule| rule.is_denial == is_denial && rule.actions.contains(action));
    rules.flat_map(|rule| rule.resources.patterns.clone()).collect()
}

#[test]
fn a_denial_covers_what_it_covered_in_minio() {
    let denials =
        [("Deny", "s3:GetObject", "b/x"), ("Deny", "s3:ListBucket", "b/*"), ("Deny", "s3:PutBucketPolicy", "b")];
    let translation = translate(&policy(&denials)).unwrap();
    assert_eq!(patterns(&translation, true, "GetObjectVersion"), ["b/x", "b/x/"]);
    assert_eq!(patterns(&translation, true, "ListBucketVersions"), ["b"]);
    assert_eq!(patterns(&translation, true, "PutBucketAcl"), ["b"]);
}

#[test]
fn an_allowance_without_effect_in_minio_has_none() {
    for (action, resource) in [
        ("s3:DeleteObjectVersion", "*"),
        ("s3:PutObjectAcl", "*"),
        ("s3:getobject", "*"),
        ("s3:ListBucket", "*-logs"),
        ("s3:ListBucket", "b/prefix/*"),
        ("admin:*", "*"),
    ] {
        let translation = translate(&policy(&[("Allow", action, resource)])).unwrap();
        assert_eq!(translation.identity_policy(&[], true), Ok(None), "{action} on {resource}");
    }
}

/// Whether the key of a user with this policy may use `b/k`, in a request without headers.
fn allows(policy: &Value, action: Action, observed: Observed<'_>) -> bool {
    let Some(text) = translate(policy).unwrap().identity_policy(&[], true).unwrap() else { return false };
    let (caller, condition_values) = (CallerFacts::default(), &ConditionValues::default());
    let query =
        PolicyQuery { key: Some("ada"), caller, action, bucket: "b", object: Some("k"), condition_values, observed };
    Policy::read_identity(&text).unwrap().evaluate(&query) == Some(Effect::Allow)
}

#[test]
fn reading_includes_versions_but_neither_history_nor_acls() {
    let (live, reader) = (Observed::default(), policy(&[("Allow", "s3:GetObject", "b/*")]));
    assert!(allows(&reader, Action::GetObjectVersion, live));
    assert!(!allows(&reader, Action::GetObjectVersion, Observed { reads_history: true, ..live }));
    assert!(!allows(&reader, Action::GetObjectAcl, live));
    let denied = policy(&[("Allow", "s3:*", "*"), ("Deny", "s3:GetObjectVersion", "b/*")]);
    assert!(!allows(&denied, Action::GetObjectVersion, live) && !allows(&denied, Action::GetObject, live));
}

#[test]
fn conditions_see_what_they_saw_in_minio() {
    let tags = [("class".to_owned(), "open".to_owned())];
    for (operator, key, value, action, holds) in [
        ("StringLike", "aws:Referer", "*", Action::GetObject, true),
        ("StringNotEquals", "aws:Referer", "", Action::GetObject, false),
        ("Null", "aws:UserAgent", "true", Action::GetObject, false),
        ("NumericNotEquals", "s3:max-keys", "5", Action::GetObject, false),
        ("StringEquals", "s3:RequestObjectTag/class", "open", Action::GetObject, true),
        ("StringEquals", "s3:ExistingObjectTag/class", "open", Action::PutObject, false),
        ("StringEquals", "s3:ExistingObjectTag/class", "open", Action::DeleteObject, false),
    ] {
        let mut policy = policy(&[("Allow", "s3:*", "*")]);
        policy["Statement"][0]["Condition"][operator][key] = json!([value]);
        let observed = Observed { object_tags: &tags, ..Observed::default() };
        assert_eq!(allows(&policy, action, observed), holds, "{operator} {key} {action}");
    }
}

#[test]
fn a_translation_is_short_and_shows_its_exclusions_and_edits() {
    let names: Vec<_> = (0..100).map(|number| format!("bucket-{number}/*")).collect();
    let statements: Vec<_> = names.iter().map(|name| ("Allow", "s3:*", name.as_str())).collect();
    let excluded = ["bucket-7", "other"].map(str::to_owned);
    let text = translate(&policy(&statements)).unwrap().identity_policy(&excluded, true).unwrap().unwrap();
    assert_eq!(excluded_buckets(&text), ["bucket-7"]);
    assert!(is_translation(&text) && !is_translation(&text.replace("bucket-9", "edited")));
}

#[test]
fn what_entangle_cannot_evaluate_is_an_error() {
    assert!(translate(&policy(&[("Deny", "s3:*", "b/${jwt:sub}/*")])).is_err());
    assert!(translate(&policy(&[("Perhaps", "s3:*", "*")])).is_err());
    for (operator, key, is_known) in [
        ("StringLike", "s3:prefix", true),
        ("StringEquals", "aws:groups", false),
        ("StringEquals", "s3:versionid", false),
        ("DateLessThan", "aws:EpochTime", false),
    ] {
        let mut policy = policy(&[("Deny", "s3:*", "*")]);
        policy["Statement"][0]["Condition"][operator][key] = json!(["x"]);
        assert_eq!(translate(&policy).is_ok(), is_known, "{operator} {key}");
    }
}

#[test]
fn a_service_account_gets_only_what_both_policies_allow() {
    let parent = [("Allow", "s3:GetObject", "b/${aws:username}/*"), ("Deny", "s3:GetObject", "b/ada/secret*")];
    let parent = translate(&policy(&parent)).unwrap();
    for (own, expected, is_narrowed) in [
        ("*", &["b/ada/*"][..], false),
        ("b/ada/app/*", &["b/ada/app/*"][..], false),
        ("b/bob/*", &[][..], false),
        ("b/*.jpg", &[][..], true),
    ] {
        let both = parent.intersect(&translate(&policy(&[("Allow", "s3:*", own)])).unwrap()).unwrap();
        assert_eq!(patterns(&both, false, "GetObject"), expected, "{own}");
        assert!(patterns(&both, false, "PutObject").is_empty());
        assert_eq!(patterns(&both, true, "GetObject"), ["b/ada/secret*"]);
        assert_eq!(both.is_narrowed, is_narrowed, "{own}");
    }
}

#[test]
fn a_bucket_policy_binds_only_anonymous_clients() {
    let mut policy = policy(&[
        ("Allow", "s3:GetObject", "b/*"),
        ("Deny", "s3:GetObject", "b/x*"),
        ("Allow", "s3:DeleteObject", "b/*"),
    ]);
    policy["Statement"][2]["Principal"] = json!({ "AWS": ["ada"] });
    let text = Translation::of_bucket(&policy, "b").unwrap().bucket_policy("b").unwrap().unwrap();
    assert!(!text.contains("DeleteObject"), "{text}");
    assert_eq!(text.matches(r#""aws:PrincipalType":"Anonymous""#).count(), 2, "{text}");
}

#[test]
fn in_a_bucket_policy_the_objects_do_not_stand_for_the_bucket() {
    for (resource, lists) in [("b/*", false), ("b", true), ("b*", true)] {
        let translation = Translation::of_bucket(&policy(&[("Allow", "s3:*", resource)]), "b").unwrap();
        assert_eq!(translation.allows("ListBucket"), lists, "{resource}");
    }
}

#[test]
fn not_action_leaves_out_what_its_actions_stand_for() {
    let policy = json!({ "Statement": { "Effect": "Allow", "NotAction": "s3:GetObjectVersion", "Resource": "*" } });
    assert!(allows(&policy, Action::PutObject, Observed::default()));
    assert!(!allows(&policy, Action::GetObject, Observed::default()));
}
