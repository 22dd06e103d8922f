//! How policies evaluate, and which documents are refused.
#![allow(clippy::unwrap_used)]

use super::*;

/// A policy of the bucket `bkt` with one statement.
fn one(statement: &str) -> Result<Policy, PolicyError> {
    Policy::read(&format!(r#"{{"Version":"2012-10-17","Statement":[{{{statement}}}]}}"#), "bkt")?.without_defect()
}

const READ: &str = r#""Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::bkt/*""#;

fn query<'a>(
    key: Option<&'a str>,
    action: Action,
    object: Option<&'a str>,
    condition_values: &'a ConditionValues,
) -> PolicyQuery<'a> {
    PolicyQuery {
        key,
        caller: CallerFacts::default(),
        action,
        bucket: "bkt",
        object,
        condition_values,
        observed: Observed::default(),
    }
}

#[test]
fn a_statement_is_about_who_what_and_whereto() {
    use Action::{DeleteObject, GetObject, GetObjectVersion, ListBucket};
    let allow = Some(Effect::Allow);
    let condition_values = ConditionValues::default();
    for (principal, actions, resource, asked, effect) in [
        (r#""*""#, r#""Action":"s3:GetObject""#, "bkt/*", (None, GetObject, Some("a/b")), allow),
        (r#""*""#, r#""Action":"s3:GetObject""#, "bkt/*", (Some("ada"), GetObject, Some("a")), allow),
        (r#"{"AWS":"*"}"#, r#""Action":"s3:GetObject""#, "bkt/*", (None, GetObject, Some("a")), allow),
        (r#"{"AWS":["ada","bob"]}"#, r#""Action":"s3:GetObject""#, "bkt/*", (Some("bob"), GetObject, Some("a")), allow),
        (r#"{"AWS":["ada","bob"]}"#, r#""Action":"s3:GetObject""#, "bkt/*", (Some("eve"), GetObject, Some("a")), None),
        (r#"{"AWS":["ada","bob"]}"#, r#""Action":"s3:GetObject""#, "bkt/*", (None, GetObject, Some("a")), None),
        (r#"{"AWS":["ada","*"]}"#, r#""Action":"s3:GetObject""#, "bkt/*", (None, GetObject, Some("a")), allow),
        (r#""*""#, r#""Action":"s3:GetObject""#, "bkt/*", (None, GetObjectVersion, Some("a")), None),
        (r#""*""#, r#""Action":"s3:GetObject*""#, "bkt/*", (None, GetObjectVersion, Some("a")), allow),
        (r#""*""#, r#""Action":["s3:PutObject","s3:Delete*"]"#, "bkt/*", (None, DeleteObject, Some("a")), allow),
        (r#""*""#, r#""NotAction":"s3:GetObject""#, "bkt/*", (None, GetObject, Some("a")), None),
        (r#""*""#, r#""NotAction":"s3:GetObject""#, "bkt/*", (None, DeleteObject, Some("a")), allow),
        (r#""*""#, r#""Action":"s3:GetObject""#, "bkt/pub/*", (None, GetObject, Some("pub/a")), allow),
        (r#""*""#, r#""Action":"s3:GetObject""#, "bkt/pub/*", (None, GetObject, Some("public")), None),
        (r#""*""#, r#""Action":"s3:GetObject""#, "bkt/pub/*", (None, GetObject, Some("x/pub/a")), None),
        (r#""*""#, r#""Action":"s3:*""#, "bkt/*", (None, ListBucket, None), None),
        (r#""*""#, r#""Action":"s3:*""#, "bkt*", (None, ListBucket, None), allow),
        (r#""*""#, r#""Action":"s3:ListBucket""#, "bkt", (None, ListBucket, None), allow),
    ] {
        let text =
            format!(r#""Effect":"Allow","Principal":{principal},{actions},"Resource":"arn:aws:s3:::{resource}""#);
        let (key, action, object) = asked;
        let found = one(&text).unwrap().evaluate(&query(key, action, object, &condition_values));
        assert_eq!(found, effect, "{text} {key:?} {action:?} {object:?}");
    }
    let elsewhere = one(
        r#""Effect":"Deny","Principal":"*","Action":"s3:GetObject","NotResource":["arn:aws:s3:::bkt/a*","arn:aws:s3:::bkt/b"]"#,
    );
    let elsewhere = elsewhere.unwrap();
    for (key, effect) in [("a1", None), ("b", None), ("c", Some(Effect::Deny))] {
        assert_eq!(elsewhere.evaluate(&query(None, GetObject, Some(key), &condition_values)), effect, "{key}");
    }
}

#[test]
fn what_is_denied_is_denied_wherever_it_stands() {
    let deny = READ.replace("Allow", "Deny").replace("bkt/*", "bkt/secret*");
    let condition_values = ConditionValues::default();
    for statements in [format!("{{{READ}}},{{{deny}}}"), format!("{{{deny}}},{{{READ}}}")] {
        let policy = Policy::read(&format!(r#"{{"Statement":[{statements}]}}"#), "bkt").unwrap();
        let evaluate = |object| policy.evaluate(&query(None, Action::GetObject, Some(object), &condition_values));
        assert_eq!((evaluate("open"), evaluate("secrets")), (Some(Effect::Allow), Some(Effect::Deny)));
    }
    let closed = Policy::closed();
    for action in Actions::named("*").iter() {
        assert_eq!(closed.evaluate(&query(Some("ada"), action, None, &condition_values)), Some(Effect::Deny));
    }
}

#[test]
fn conditions_hold_of_what_a_request_says() {
    let condition_values = ConditionValues {
        source: Some("192.0.2.7".parse().unwrap()),
        secure: true,
        referer: Some("https://example.com/a".to_owned()),
        prefix: Some("home/ada/".to_owned()),
        ..ConditionValues::default()
    };
    for (condition, holds) in [
        (r#""IpAddress":{"aws:SourceIp":"192.0.2.0/24"}"#, true),
        (r#""IpAddress":{"aws:SourceIp":["198.51.100.0/24","192.0.2.7"]}"#, true),
        (r#""IpAddress":{"aws:SourceIp":"198.51.100.0/24"}"#, false),
        (r#""NotIpAddress":{"aws:SourceIp":"192.0.2.0/24"}"#, false),
        (r#""NotIpAddress":{"AWS:sourceip":["198.51.100.0/24","2001:db8::/32"]}"#, true),
        (r#""Bool":{"aws:SecureTransport":"true"}"#, true),
        (r#""Bool":{"aws:SecureTransport":false}"#, false),
        (r#""StringEquals":{"aws:Referer":"https://example.com/a"}"#, true),
        (r#""StringEquals":{"aws:Referer":"https://example.com/*"}"#, false),
        (r#""StringLike":{"aws:Referer":["http://x","https://example.com/*"]}"#, true),
        (r#""StringNotLike":{"aws:Referer":["http://x","https://example.com/*"]}"#, false),
        (r#""StringNotEquals":{"s3:prefix":["","home/"]}"#, true),
        // A value that the request lacks matches nothing.
        (r#""StringLike":{"s3:delimiter":"*"}"#, false),
        (r#""StringNotLike":{"s3:delimiter":"*"}"#, true),
        (r#""StringEquals":{"s3:x-amz-acl":"public-read"}"#, false),
        (r#""StringNotEquals":{"aws:UserAgent":"x"}"#, true),
        // All of them must hold.
        (r#""Bool":{"aws:SecureTransport":"true"},"StringLike":{"s3:prefix":"home/*","s3:delimiter":"/"}"#, false),
        (r#""Bool":{"aws:SecureTransport":"true"},"StringLike":{"s3:prefix":"home/*"}"#, true),
    ] {
        let policy = one(&format!(r#"{READ},"Condition":{{{condition}}}"#)).unwrap();
        let found = policy.evaluate(&query(None, Action::GetObject, Some("a"), &condition_values));
        assert_eq!(found.is_some(), holds, "{condition}");
    }
}

#[test]
fn operators_compare_numbers_times_tags_and_absence() {
    let tags = [("level".to_owned(), "7".to_owned()), ("team".to_owned(), "Blue".to_owned())];
    let condition_values = ConditionValues {
        values: SmallVec::from([("max-keys", "10".into()), ("x-amz-server-side-encryption", "AES256".into())]),
        request_tags: tags.to_vec(),
        ..ConditionValues::default()
    };
    // 2026-01-01T00:00:00Z
    let observed = Observed { now_secs: 1_767_225_600, object_tags: &tags[1..], ..Observed::default() };
    for (condition, holds) in [
        (r#""Null":{"s3:x-amz-server-side-encryption":"true"}"#, false),
        (r#""Null":{"s3:x-amz-server-side-encryption":false}"#, true),
        (r#""Null":{"s3:x-amz-copy-source":true}"#, true),
        (r#""StringEqualsIfExists":{"s3:x-amz-storage-class":"STANDARD"}"#, true),
        (r#""StringEqualsIfExists":{"s3:x-amz-server-side-encryption":"aws:kms"}"#, false),
        (r#""StringEquals":{"s3:max-keys":10}"#, true),
        (r#""NumericLessThan":{"s3:max-keys":"10"}"#, false),
        (r#""NumericLessThanEquals":{"s3:max-keys":10}"#, true),
        (r#""NumericNotEquals":{"s3:max-keys":[9,10]}"#, false),
        (r#""NumericGreaterThan":{"s3:RequestObjectTag/level":6}"#, true),
        (r#""NumericGreaterThan":{"s3:RequestObjectTag/team":6}"#, false),
        (r#""DateGreaterThan":{"aws:CurrentTime":"2026-01-01T00:59:59+01:00"}"#, true),
        (r#""DateLessThan":{"aws:CurrentTime":"2026-01-01"}"#, false),
        (r#""DateGreaterThanEquals":{"aws:EpochTime":1767225600}"#, true),
        (r#""StringEquals":{"s3:ExistingObjectTag/team":"blue"}"#, false),
        (r#""StringEqualsIgnoreCase":{"s3:ExistingObjectTag/team":"bLUE"}"#, true),
        (r#""StringLike":{"s3:ExistingObjectTag/level":"*"}"#, false),
        (r#""ForAllValues:StringEquals":{"s3:RequestObjectTagKeys":["team"]}"#, false),
        (r#""ForAllValues:StringEquals":{"s3:RequestObjectTagKeys":["team","level","x"]}"#, true),
        (r#""ForAnyValue:StringNotEquals":{"s3:RequestObjectTagKeys":["team"]}"#, true),
        (r#""ForAnyValue:StringNotEquals":{"s3:prefix":"x"}"#, false),
    ] {
        let policy = one(&format!(r#"{READ},"Condition":{{{condition}}}"#)).unwrap();
        let found =
            policy.evaluate(&PolicyQuery { observed, ..query(None, Action::GetObject, Some("a"), &condition_values) });
        assert_eq!(found.is_some(), holds, "{condition}");
        assert_eq!(policy.cluster_version(), 5, "{condition}");
    }
}

#[test]
fn only_policies_that_older_builds_cannot_read_are_extended() {
    for (statement, is_extended) in [
        (READ.to_owned(), false),
        (
            format!(
                r#"{READ},"Condition":{{"StringLike":{{"s3:prefix":"a*"}},"Bool":{{"aws:SecureTransport":true}}}}"#
            ),
            false,
        ),
        (READ.replace("GetObject", "AbortMultipartUpload"), true),
        (READ.replace("GetObject", "AbortMultipartUpload").replace("Allow", "Deny"), false),
        (READ.replace("GetObject", "ReplicateObject"), true),
    ] {
        assert_eq!(one(&statement).unwrap().cluster_version(), if is_extended { 5 } else { 0 }, "{statement}");
    }
}

#[test]
fn a_policy_is_public_unless_it_names_who_or_where_from() {
    let network = |range: &str| format!(r#"{READ},"Condition":{{"IpAddress":{{"aws:SourceIp":{range}}}}}"#);
    for (statement, public) in [
        (READ.to_owned(), true),
        (READ.replace("Allow", "Deny"), false),
        (READ.replace(r#""Principal":"*""#, r#""Principal":{"AWS":"ada"}"#), false),
        (network(r#""192.0.2.0/24""#), false),
        (network(r#"["192.0.2.0/24","0.0.0.0/0"]"#), true),
        (network(r#""192.0.2.0/24""#).replace("IpAddress", "NotIpAddress"), true),
        (format!(r#"{READ},"Condition":{{"Bool":{{"aws:SecureTransport":true}}}}"#), true),
    ] {
        assert_eq!(one(&statement).unwrap().is_public(), public, "{statement}");
    }
}

#[test]
fn what_is_not_understood_is_refused_with_its_place() {
    let with = |from: &str, to: &str| READ.replace(from, to);
    for (statement, place) in [
        (with("Allow", "allow"), "Statement[0].Effect"),
        (with(r#""Effect":"Allow","#, ""), "Statement[0]"),
        (with(r#""Principal":"*","#, ""), "Statement[0]"),
        (with(r#""*""#, r#""ada""#), "Statement[0].Principal"),
        (with(r#""*""#, r#"{"CanonicalUser":"1"}"#), "Statement[0].Principal.CanonicalUser"),
        (with(r#""*""#, r#"{"AWS":["ada","arn:aws:iam::1:group/a"]}"#), "Statement[0].Principal.AWS[1]"),
        (with(r#""*""#, r#"{"AWS":[]}"#), "Statement[0].Principal.AWS"),
        (with(r#""*""#, "{}"), "Statement[0].Principal"),
        (with("Principal", "NotPrincipal"), "Statement[0].NotPrincipal"),
        (with("s3:GetObject", "s3:GetObjects"), "Statement[0].Action"),
        (with("s3:GetObject", "s3:PutBucketPolicy"), "Statement[0].Action"),
        (with("s3:GetObject", "s3:ListBucket"), "Statement[0].Action"),
        (with("bkt/*", "bkt"), "Statement[0].Action"),
        (with("bkt/*", "bkt/"), "Statement[0].Resource"),
        (with("bkt/*", "other/*"), "Statement[0].Resource"),
        (with("bkt/*", "bkt/${aws:usrname}/*"), "Statement[0].Resource"),
        (with("arn:aws:s3:::", ""), "Statement[0].Resource"),
        (format!(r#"{READ},"NotAction":"s3:PutObject""#), "Statement[0].NotAction"),
        (format!(r#"{READ},"Conditions":{{}}"#), "Statement[0].Conditions"),
        (
            format!(r#"{READ},"Condition":{{"Bool":{{"aws:MultiFactorAuthPresent":true}}}}"#),
            "Statement[0].Condition.Bool.aws:MultiFactorAuthPresent",
        ),
        (
            format!(r#"{READ},"Condition":{{"NullIfExists":{{"s3:prefix":"x"}}}}"#),
            "Statement[0].Condition.NullIfExists.s3:prefix",
        ),
        (
            format!(r#"{READ},"Condition":{{"NotStringEquals":{{"s3:prefix":"x"}}}}"#),
            "Statement[0].Condition.NotStringEquals.s3:prefix",
        ),
        (
            format!(r#"{READ},"Condition":{{"IpAddress":{{"aws:SourceIp":["::/0","1.2.3.4/8"]}}}}"#),
            "Statement[0].Condition.IpAddress.aws:SourceIp[1]",
        ),
        (
            format!(r#"{READ},"Condition":{{"Bool":{{"aws:SecureTransport":[]}}}}"#),
            "Statement[0].Condition.Bool.aws:SecureTransport",
        ),
        (format!(r#"{READ},"Effect":"Deny""#), "Policy"),
    ] {
        let error = one(&statement).expect_err(&statement);
        assert!(error.to_string().starts_with(&format!("{place}: ")), "{statement}: {error}");
    }
    for text in ["", "[]", "{}", r#"{"Statement":[]}"#, r#"{"Version":"2013","Statement":[]}"#, r#"{"statement":[]}"#] {
        assert!(Policy::read(text, "bkt").is_err(), "{text}");
    }
    let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
    assert!(Policy::read(&deep, "bkt").is_err());
}

#[test]
fn a_statement_alone_needs_no_list() {
    let policy = Policy::read(&format!(r#"{{"Id":"x","Statement":{{"Sid":"y",{READ}}}}}"#), "bkt").unwrap();
    assert_eq!(
        policy.decide(&query(None, Action::GetObject, Some("a"), &ConditionValues::default())),
        Some((Effect::Allow, 0))
    );
    assert_eq!(policy.sid(0), Some("y"));
    let keys = one(&READ.replace(r#""*""#, r#"{"AWS":["ada","bob"]}"#)).unwrap();
    assert_eq!(keys.keys().collect::<Vec<_>>(), ["ada", "bob"]);
}

/// Every node parses the policy again after any bucket changes, on the threads that serve requests.
#[test]
#[ignore = "bounds wall time; .ci/long runs it"]
fn a_policy_is_read_at_once_whatever_stands_in_it() {
    let actions = vec![r#""s3:GetObject""#; 600].join(",");
    let resource = format!("arn:aws:s3:::{}x", "*?".repeat(5_000));
    let text = format!(r#""Effect":"Allow","Principal":"*","Action":[{actions}],"Resource":"{resource}""#);
    let began = std::time::Instant::now();
    one(&text).unwrap();
    assert!(began.elapsed().as_secs() < 10, "{:?}", began.elapsed());
}
