//! The shapes of translations. `tests/import` compares their effect with that of a real MinIO.

#![allow(clippy::unwrap_used)]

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
        ("s3:GetObjectVersion", "*"),
        ("s3:DeleteObjectVersion", "*"),
        ("s3:PutObjectAcl", "*"),
        ("s3:getobject", "*"),
        ("s3:ListBucket", "*-logs"),
        ("s3:ListBucket", "b/prefix/*"),
        ("admin:*", "*"),
    ] {
        let translation = translate(&policy(&[("Allow", action, resource)])).unwrap();
        assert_eq!(translation.identity_policy(), Ok(None), "{action} on {resource}");
    }
}

#[test]
fn full_access_stays_short_and_cannot_publish_objects() {
    let text = translate(&policy(&[("Allow", "s3:*", "b/*")])).unwrap().identity_policy().unwrap().unwrap();
    let statements = &serde_json::from_str::<Value>(&text).unwrap()["Statement"];
    let resources = ["arn:aws:s3:::b", "arn:aws:s3:::b/*"];
    assert_eq!(statements[0], json!({ "Effect": "Allow", "Action": ["s3:*"], "Resource": resources }));
    assert_eq!(statements[1]["Sid"], "NoPublicAcls");
}

#[test]
fn what_entangle_cannot_evaluate_is_an_error() {
    assert!(translate(&policy(&[("Deny", "s3:*", "b/${jwt:sub}/*")])).is_err());
    assert!(translate(&policy(&[("Perhaps", "s3:*", "*")])).is_err());
    for (operator, key, is_known) in [
        ("StringLike", "s3:prefix", true),
        ("StringEquals", "aws:groups", false),
        ("StringEquals", "s3:versionid", false),
        ("ForAllValues:StringNotEquals", "s3:RequestObjectTagKeys", false),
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
    let text = Translation::bucket_policy(&policy, "b").unwrap().0.unwrap();
    assert!(!text.contains("DeleteObject"), "{text}");
    assert_eq!(text.matches(r#""aws:PrincipalType":"Anonymous""#).count(), 2, "{text}");
}
