//! Policy variables, the ways to name a caller, the parts without effect, and which cluster version each of them needs.
#![allow(clippy::unwrap_used)]

use serde_json::{Value, json};

use super::*;

const ACCOUNT: u64 = 42;
const ADA: Caller = (Some("ada"), None);
const BOB: Caller = (Some("bob"), None);
const ADA_IN_SESSION: Caller = (Some("ada"), Some("job"));
const NIGHTLY: Caller = (Some("role/backup"), Some("nightly"));
const WEEKLY: Caller = (Some("role/backup"), Some("weekly"));
const ANONYMOUS: Caller = (None, None);
const CALLERS: [Caller; 6] = [ADA, ADA_IN_SESSION, BOB, NIGHTLY, WEEKLY, ANONYMOUS];

/// The name of the key or the role, and that of the session.
type Caller = (Option<&'static str>, Option<&'static str>);

/// A policy whose one statement allows `s3:GetObject` in `bkt`, but for `changes`. A field that is `null` is left out.
fn text(changes: &Value) -> String {
    let mut statement = json!({ "Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bkt/*" });
    let fields = statement.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

/// The statement is one of a bucket policy if it has principals.
fn read(changes: &Value) -> Result<Policy, PolicyError> {
    let is_of_bucket = changes.get("Principal").or(changes.get("NotPrincipal")).is_some();
    let stored = if is_of_bucket { Policy::read(&text(changes), "bkt") } else { Policy::read_identity(&text(changes)) };
    stored?.without_defect()
}

fn query<'a>((key, session): Caller, object: &'a str, condition_values: &'a ConditionValues) -> PolicyQuery<'a> {
    let caller = CallerFacts { session, ..CallerFacts::default() };
    let observed = Observed { account: ACCOUNT, ..Observed::default() };
    PolicyQuery {
        key,
        caller,
        action: Action::GetObject,
        bucket: "bkt",
        object: Some(object),
        condition_values,
        observed,
    }
}

/// The callers to whose read of `object` the policy applies.
fn applies_to(policy: &Policy, object: &str) -> Vec<Caller> {
    let values = ConditionValues::default();
    CALLERS.into_iter().filter(|caller| policy.evaluate(&query(*caller, object, &values)).is_some()).collect()
}

#[test]
fn a_variable_in_a_resource_stands_for_the_caller() {
    let cases: [(&str, &str, &[Caller]); 10] = [
        ("home/${aws:username}/*", "home/ada/a", &[ADA, ADA_IN_SESSION]),
        ("home/${AWS:UserName}/*", "home/bob/a", &[BOB]),
        // A variable without a value is neither empty nor its own text.
        ("home/${aws:username}/*", "home//a", &[]),
        ("home/${aws:username}/*", "home/${aws:username}/a", &[]),
        ("home/${aws:username, 'guest'}/*", "home/guest/a", &[NIGHTLY, WEEKLY, ANONYMOUS]),
        ("${aws:userid}", "backup:weekly", &[WEEKLY]),
        ("${aws:userid}", "anonymous", &[ANONYMOUS]),
        ("${aws:PrincipalType}/${aws:PrincipalAccount}", "AssumedRole/000000000042", &[NIGHTLY, WEEKLY]),
        ("a${*}${?}${$}{", "a*?${", &CALLERS),
        ("a${*}", "ab", &[]),
    ];
    for (resource, object, callers) in cases {
        let policy = read(&json!({ "Resource": format!("arn:aws:s3:::bkt/{resource}") })).unwrap();
        assert_eq!(applies_to(&policy, object), callers, "{resource} {object}");
        assert_eq!(policy.cluster_version(), 6);
    }
    let elsewhere = json!({ "Effect": "Deny", "Resource": null, "NotResource": "arn:aws:s3:::bkt/${aws:username}/*" });
    assert_eq!(applies_to(&read(&elsewhere).unwrap(), "ada/a"), [BOB, NIGHTLY, WEEKLY, ANONYMOUS]);
}

#[test]
fn the_value_of_a_variable_has_no_wildcards() {
    let policy = read(&json!({ "Resource": "arn:aws:s3:::bkt/${jwt:sub}/*" })).unwrap();
    let values = ConditionValues::default();
    for (object, effect) in [("*/a", Some(Effect::Allow)), ("ada/a", None)] {
        let mut query = query(NIGHTLY, object, &values);
        query.caller.subject = Some("*");
        assert_eq!(policy.evaluate(&query), effect, "{object}");
    }
}

#[test]
fn conditions_name_and_exclude_callers() {
    let others = [BOB, NIGHTLY, WEEKLY, ANONYMOUS];
    let cases: [(&str, &str, &str, &[Caller]); 14] = [
        ("StringEquals", "aws:username", "ada", &[ADA, ADA_IN_SESSION]),
        ("StringNotEquals", "aws:username", "ada", &others),
        ("StringEqualsIgnoreCase", "aws:username", "BOB", &[BOB]),
        ("Null", "aws:username", "true", &[NIGHTLY, WEEKLY, ANONYMOUS]),
        ("StringLike", "aws:userid", "backup:*", &[NIGHTLY, WEEKLY]),
        ("StringEquals", "aws:userid", "${aws:username}", &[ADA, ADA_IN_SESSION, BOB]),
        ("StringNotEquals", "aws:userid", "${aws:username}", &[NIGHTLY, WEEKLY, ANONYMOUS]),
        ("ArnEquals", "aws:PrincipalArn", "arn:aws:iam::000000000042:user/bob", &[BOB]),
        ("StringEquals", "aws:PrincipalArn", "arn:aws:iam::123456789012:user/staff/bob", &[BOB]),
        ("ArnLike", "aws:PrincipalArn", "arn:aws:iam::*:role/back*", &[NIGHTLY, WEEKLY]),
        ("ArnLike", "aws:PrincipalArn", "arn:aws:iam::1:role/team/*", &[]),
        ("ArnNotLike", "aws:PrincipalArn", "arn:aws:iam::${aws:PrincipalAccount}:user/ada", &others),
        ("StringNotEquals", "aws:ResourceAccount", "${aws:PrincipalAccount}", &[ANONYMOUS]),
        ("Bool", "aws:PrincipalIsAWSService", "false", &CALLERS[..5]),
    ];
    for (operator, key, value, callers) in cases {
        let policy = read(&json!({ "Condition": { operator: { key: value } } })).unwrap();
        assert_eq!(applies_to(&policy, "a"), callers, "{operator} {key} {value}");
        assert_eq!(policy.cluster_version(), 6);
    }
}

#[test]
fn principals_name_and_exclude_callers() {
    let (root, role) = ("arn:aws:iam::1:root", "arn:aws:iam::1:role/backup");
    let session = "arn:aws:sts::1:assumed-role/backup/nightly";
    let cases: [(&str, &str, Value, &[Caller]); 9] = [
        ("Deny", "NotPrincipal", json!(["arn:aws:iam::1:user/ada", root]), &[BOB, NIGHTLY, WEEKLY, ANONYMOUS]),
        ("Deny", "NotPrincipal", json!(["bob", role]), &[ADA, ADA_IN_SESSION, ANONYMOUS]),
        ("Deny", "NotPrincipal", json!([session, role, root]), &[ADA, ADA_IN_SESSION, BOB, WEEKLY, ANONYMOUS]),
        ("Deny", "NotPrincipal", json!(root), &CALLERS),
        ("Deny", "Principal", json!(root), &CALLERS[..5]),
        ("Allow", "Principal", json!(root), &[]),
        ("Allow", "Principal", json!([root, "bob"]), &[BOB]),
        ("Allow", "Principal", json!(session), &[NIGHTLY]),
        ("Allow", "Principal", json!("arn:aws:iam::1:role/service-role/backup"), &[NIGHTLY, WEEKLY]),
    ];
    for (effect, element, names, callers) in cases {
        let policy = read(&json!({ "Effect": effect, element: { "AWS": names } })).unwrap();
        assert_eq!(applies_to(&policy, "a"), callers, "{effect} {element} {names}");
        assert_eq!(policy.cluster_version(), 6);
    }
}

#[test]
fn a_policy_that_names_its_callers_in_a_condition_is_not_public() {
    for (operator, key, value, is_public) in [
        ("ArnEquals", "aws:PrincipalArn", "arn:aws:iam::1:user/ada", false),
        ("StringLike", "aws:userid", "backup:*", false),
        ("StringLike", "aws:userid", "*", true),
        ("StringEquals", "aws:userid", "anonymous", true),
        ("StringEquals", "aws:userid", "${aws:userid}", true),
        ("StringNotEquals", "aws:username", "ada", true),
        ("StringEqualsIfExists", "aws:username", "ada", true),
        ("ForAllValues:StringEquals", "aws:username", "ada", true),
    ] {
        let policy = read(&json!({ "Principal": "*", "Condition": { operator: { key: value } } })).unwrap();
        assert_eq!(policy.is_public(), is_public, "{operator} {key} {value}");
    }
}

#[test]
fn stored_conditions_stay_readable_whatever_follows_a_dollar_sign() {
    let with = |value: &str| text(&json!({ "Condition": { "StringEquals": { "aws:Referer": value } } }));
    let unversioned = with("${aws:username}").replace("2012-10-17", "2008-10-17");
    for (text, value) in [(with("${team}"), "${team}"), (with("a${"), "a${"), (unversioned, "${aws:username}")] {
        let stored = Policy::read_identity(&text).unwrap();
        let values = ConditionValues { referer: Some(value.to_owned()), ..ConditionValues::default() };
        assert_eq!(stored.evaluate(&query(ADA, "a", &values)), Some(Effect::Allow), "{text}");
        assert_eq!(stored.warnings().len(), 1, "{text}");
        assert!(stored.without_defect().is_err(), "a new policy is refused: {text}");
    }
}

#[test]
fn stored_bucket_policies_stay_readable_with_actions_that_have_an_effect_now() {
    for action in ["s3:PutBucketLogging", "s3:DeleteBucketWebsite"] {
        let policy = read(&json!({ "Principal": "*", "Action": action })).unwrap();
        assert_eq!((policy.cluster_version(), policy.warnings().len()), (5, 1), "{action}");
    }
}

#[test]
fn what_has_no_effect_is_reported() {
    let kms = json!({ "Action": "kms:Decrypt", "Resource": "arn:aws:kms:*:1:key/a", "Condition": { "StringLike": { "kms:ViaService": "s3.*" } } });
    for (changes, warning, version) in [
        (json!({ "Action": ["s3:GetObject", "ec2:Describe*"] }), "Action[1]: ec2:Describe* has no effect", 6),
        (json!({ "Effect": "Deny", "Action": "iam:*", "Resource": "*" }), "Action: iam:* has no effect", 6),
        (kms, "Action: kms:Decrypt has no effect", 6),
        (json!({ "Action": "s3:Describe*" }), "Action: s3:Describe* has no effect", 6),
        (json!({ "Action": "s3:RestoreObject" }), "Action: s3:RestoreObject has no effect", 5),
        (json!({ "Action": "s3:HeadObject" }), "Action: s3:HeadObject has no effect: it is an operation", 6),
        (json!({ "Action": "sts:AssumeRole", "Resource": "*" }), "Action: sts:AssumeRole has no effect", 6),
        (json!({ "Resource": ["*", "arn:aws:s3:eu-west-1:1:accesspoint/a"] }), "Resource[1]: arn:aws:s3:eu", 6),
        (json!({ "Effect": "Deny", "Resource": "arn:aws:s3:::bkt" }), "Action: s3:GetObject does not apply", 0),
    ] {
        let policy = read(&changes).unwrap();
        let [found] = policy.warnings() else { panic!("{changes}: {:?}", policy.warnings()) };
        assert!(found.starts_with(&format!("Statement[0].{warning}")), "{changes}: {found}");
        assert_eq!(policy.cluster_version(), version, "{changes}");
    }
    assert!(read(&json!({})).unwrap().warnings().is_empty());
}

#[test]
fn an_arn_pattern_that_needs_a_path_is_reported() {
    for (resource, warnings) in [("role/team/*", 1), ("role/team/backup", 0), ("role/*", 0)] {
        let condition = json!({ "ArnLike": { "aws:PrincipalArn": format!("arn:aws:iam::1:{resource}") } });
        let policy = read(&json!({ "Effect": "Deny", "Condition": condition })).unwrap();
        assert_eq!(policy.warnings().len(), warnings, "{resource}");
    }
}

#[test]
fn a_mistake_that_would_weaken_a_restriction_is_refused() {
    let condition = |operator: &str, key: &str, value: &str| json!({ "Condition": { operator: { key: value } } });
    for changes in [
        json!({ "Effect": "Deny", "Action": "s4:GetObject" }),
        json!({ "Effect": "Deny", "Principal": "*", "Action": ["s3:PutObject", "s4:GetObject"] }),
        json!({ "Effect": "Deny", "Action": "s3:HeadObject" }),
        json!({ "Action": null, "NotAction": "s4:GetObject" }),
        json!({ "Effect": "Deny", "Resource": "arn:aws:s4:::bkt/*" }),
        json!({ "Effect": "Deny", "Resource": "arn:aws:s3::bkt/*" }),
        json!({ "Effect": "Deny", "Resource": ["*", "arn:aws:s3:eu-west-1:1:bkt/*"] }),
        json!({ "Effect": "Deny", "NotPrincipal": "*" }),
        json!({ "NotPrincipal": { "AWS": "ada" } }),
        json!({ "Resource": "arn:aws:s3:::bkt/${aws:PrincipalTag/team}/*" }),
        json!({ "Resource": "arn:aws:s3:::bkt/${s3:RequestObjectTagKeys}" }),
        json!({ "Resource": format!("arn:aws:s3:::bkt/{}", "${aws:Referer}".repeat(17)) }),
        condition("NumericEquals", "s3:max-keys", "${aws:username}"),
        condition("NumericLessThan", "s3:TlsVersion", "1.3"),
    ] {
        assert!(read(&changes).is_err(), "{changes}");
    }
}

#[test]
fn a_bucket_is_found_in_every_partition_and_behind_wildcards() {
    for resource in ["arn:aws-cn:s3:::bkt/*", "arn:*:s3:::bkt/*", "arn:aws:s3:*:*:bkt/*", "arn:aws:s3:*", "arn:*"] {
        let policy = read(&json!({ "Effect": "Deny", "Resource": resource })).unwrap();
        assert_eq!((applies_to(&policy, "a"), policy.cluster_version()), (CALLERS.to_vec(), 6), "{resource}");
    }
}

#[test]
fn a_denial_covers_assuming_the_roles_that_it_names() {
    let deny = |action: &str, element: &str, resource: &str| {
        let mut changes = json!({ "Effect": "Deny", "Action": action, "Resource": null });
        changes[element] = resource.into();
        changes
    };
    for (changes, is_denied) in [
        (deny("*", "Resource", "*"), true),
        (deny("s3:*", "Resource", "*"), false),
        (deny("*", "Resource", "arn:aws:s3:::*"), false),
        (deny("*", "NotResource", "arn:aws:s3:::bkt/*"), true),
        (deny("sts:*", "Resource", "arn:aws:iam::*:role/back*"), true),
        (deny("sts:AssumeRole", "Resource", "arn:aws:iam::1:role/other"), false),
        (deny("sts:AssumeRole", "NotResource", "arn:aws:iam::1:role/team/backup"), false),
        (deny("sts:AssumeRole", "NotResource", "arn:aws:iam::1:role/team/*"), true),
        (json!({ "Effect": "Deny", "Action": null, "NotAction": "s3:*", "Resource": "*" }), true),
    ] {
        let values = ConditionValues::default();
        let query =
            PolicyQuery { action: Action::AssumeRole, bucket: "backup", object: None, ..query(ADA, "", &values) };
        assert_eq!(read(&changes).unwrap().always_denies(&query), is_denied, "{changes}");
    }
}

#[test]
fn every_tls_connection_has_at_least_version_1_2() {
    for (operator, secure, holds) in [
        ("NumericLessThan", true, false),
        ("NumericGreaterThanEquals", true, true),
        ("NumericGreaterThanEquals", false, false),
    ] {
        let policy = read(&json!({ "Condition": { operator: { "s3:TlsVersion": 1.2 } } })).unwrap();
        let values = ConditionValues { secure, ..ConditionValues::default() };
        assert_eq!(policy.evaluate(&query(ADA, "a", &values)).is_some(), holds, "{operator} {secure}");
    }
}
