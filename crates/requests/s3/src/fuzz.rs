//! Entry points for the fuzz targets in `fuzz/`. Each takes any bytes, and panics only if a parser breaks one of its invariants.

use access::{Action, CallerFacts, ConditionValues, Observed, Policy, PolicyQuery};
use bytes::Bytes;
use http::request::Parts;
use s3s::dto::{Metadata, ReplicationConfiguration};
use s3wire::body::parse_in_steps;
use s3wire::request::xml;
use types::replication::Configuration;

use crate::accepted::headers::check_one;
use crate::form::FormPolicy;
use crate::replication::{configuration_of, describe};
use crate::simple::{SimpleRequest, user_metadata};

/// What a parser has read from a GET, HEAD or PUT of an object.
#[derive(Debug, PartialEq, Eq)]
pub struct ObjectRequest {
    /// The name of the operation.
    pub operation: &'static str,
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The user metadata of a PUT.
    pub metadata: Option<Metadata>,
}

/// Parses a normalized head as a simple request. Such a request skips the check for unknown headers, so it must have none.
pub fn simple(head: &Parts, host_bucket: Option<&str>) -> Option<ObjectRequest> {
    let SimpleRequest { operation, bucket, key } = SimpleRequest::of(head, host_bucket)?;
    for (name, value) in &head.headers {
        assert!(check_one(operation, name.as_str(), value.as_bytes()).is_ok(), "{name} was not refused");
    }
    let metadata = user_metadata(&head.headers).filter(|_| operation == "PutObject");
    Some(ObjectRequest { operation, bucket, key, metadata })
}

/// Parses bytes as a bucket policy and as the policy of a form upload, and evaluates what parses.
pub fn policy(bytes: &[u8]) {
    if let Ok(policy) = FormPolicy::parse(bytes) {
        let unmentioned = [("\u{0}unmentioned\u{0}\u{fffd}".repeat(bytes.len()), String::new())];
        assert!(policy.check(&unmentioned, i64::MIN).is_err(), "a field without a condition passed");
    }
    let Ok(text) = core::str::from_utf8(bytes) else { return };
    let Ok(policy) = Policy::read(text, "bkt") else { return };
    let tags = [("a".to_owned(), "1".to_owned())];
    let condition_values = ConditionValues {
        source: Some([192, 0, 2, 1].into()),
        prefix: Some("a/".to_owned()),
        request_tags: tags.to_vec(),
        ..ConditionValues::default()
    };
    let observed = Observed { now_secs: 1_800_000_000, object_tags: &tags, ..Observed::default() };
    for (action, object) in [(Action::GetObject, Some("a/b")), (Action::ListBucket, None)] {
        let caller = CallerFacts::default();
        let anonymous = PolicyQuery {
            key: None,
            caller,
            action,
            bucket: "bkt",
            object,
            condition_values: &condition_values,
            observed,
        };
        // A statement that applies to anonymous clients applies to everyone, unless it uses what cluster version 6 added.
        let signed = policy.evaluate(&PolicyQuery { key: Some("key"), ..anonymous });
        assert!(
            policy.evaluate(&anonymous).is_none() || signed.is_some() || policy.cluster_version() >= 6,
            "a statement for everyone skipped an access key"
        );
    }
}

/// Parses bytes as a form with the boundary `xx`, whole and in small pieces. Both ways must give the same form.
pub fn form(bytes: &[u8]) {
    let Some((&step, body)) = bytes.split_first() else { return };
    let parse = |step| parse_in_steps("multipart/form-data; boundary=xx", body, step).ok();
    assert!(parse(usize::from(step) + 1) == parse(bytes.len()), "the result depends on how the form arrives");
    let _ = parse_in_steps(&String::from_utf8_lossy(body), body, bytes.len());
}

/// Normalizes bytes as a request document, and parses them as replication rules. The rules that GetBucketReplication
/// returns must mean the same when they are stored again.
pub fn document(bytes: &[u8]) {
    let Some(stored) = replication_rules(bytes) else { return };
    let rules = stored.rules.iter().cloned().map(describe).collect();
    let again = configuration_of(ReplicationConfiguration { role: stored.role.clone(), rules });
    assert_eq!(again.ok(), Some(stored));
}

fn replication_rules(bytes: &[u8]) -> Option<Configuration> {
    let normal = xml::normalize(&Bytes::copy_from_slice(bytes)).ok()?;
    configuration_of(access::documents::read(&normal).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    const BUCKET_POLICY: &str = r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:Get*","Resource":"arn:aws:s3:::bkt/*",
        "Condition":{"NumericLessThanIfExists":{"s3:ExistingObjectTag/a":2},"DateGreaterThan":{"aws:CurrentTime":"2020-01-01T00:00:00Z"},
        "ForAllValues:StringLike":{"s3:RequestObjectTagKeys":["a*"]},"Null":{"s3:x-amz-acl":true}}},
        {"Effect":"Deny","NotPrincipal":{"AWS":"arn:aws:sts::1:assumed-role/r/s"},"Action":["s3:*","s3:RestoreObject"],
        "Resource":"arn:*:s3:::bkt/${aws:username, 'a'}/${*}","Condition":{"ArnLike":{"aws:PrincipalArn":"arn:aws:iam::1:user/a/k*"}}}],
        "Version":"2012-10-17"}"#;
    const FORM_POLICY: &str = r#"{"expiration":"2030-01-01T00:00:00Z","conditions":[{"a":"\$"},["eq","$key","k"],["content-length-range",1,2],]}"#;
    const FORM: &str = "\u{3}--xx\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nk\r\n--xx\r\n\
        Content-Disposition: form-data; name=file; filename=\"a\\\"b\"\r\n\r\nda\r\n--xta\r\n--xx--\r\n";
    const RULES: &str = include_str!("../../../../fuzz/seeds/xml_document/replication");

    /// A valid input with a few bytes replaced, removed or repeated.
    fn mutated(valid: &'static str) -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec((any::<prop::sample::Index>(), any::<u8>(), 0..3), 0..4).prop_map(move |edits| {
            let mut bytes = valid.as_bytes().to_vec();
            for (index, byte, kind) in edits {
                let at = index.index(bytes.len());
                match kind {
                    0 => bytes[at] = byte,
                    1 => drop(bytes.remove(at)),
                    _ => bytes.insert(at, bytes[at]),
                }
            }
            bytes
        })
    }

    #[test]
    fn the_unmutated_inputs_are_valid() {
        assert!(super::Policy::read(BUCKET_POLICY, "bkt").is_ok());
        assert!(super::FormPolicy::parse(FORM_POLICY.as_bytes()).is_ok());
        assert!(super::parse_in_steps("multipart/form-data; boundary=xx", &FORM.as_bytes()[1..], 7).is_ok());
        assert!(super::replication_rules(RULES.as_bytes()).is_some());
    }

    proptest! {
        #[test]
        fn policy_parsers_keep_their_invariants(bytes in prop_oneof![mutated(BUCKET_POLICY), mutated(FORM_POLICY), any::<Vec<u8>>()]) {
            super::policy(&bytes);
        }

        #[test]
        fn the_form_parser_keeps_its_invariants(bytes in prop_oneof![mutated(FORM), any::<Vec<u8>>()]) {
            super::form(&bytes);
        }

        #[test]
        fn replication_rules_read_back_the_same(bytes in prop_oneof![mutated(RULES), any::<Vec<u8>>()]) {
            super::document(&bytes);
        }
    }
}
