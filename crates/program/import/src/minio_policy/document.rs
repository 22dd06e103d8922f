//! The text of a translated policy. Its `Id` holds a hash of the rest, so a later run can tell whether someone has edited it.

use serde_json::{Value, json};
use types::limits::IDENTITY_DOCUMENT_LEN_MAX;

use super::{ARN, Untranslatable};

const EXISTING_BUCKETS: &str = "ExistingBuckets";

/// Whether a stored policy is one that an import wrote, without changes.
pub(crate) fn is_translation(text: &str) -> bool {
    let Ok(policy) = serde_json::from_str::<Value>(text) else { return false };
    let Some(statements) = policy["Statement"].as_array() else { return false };
    // Release 0.3.0 wrote no `Id`. Its policies have no white space, and parts that nobody writes by hand.
    let marks = [r#""s3:GetObjectVersion","s3:GetObjectVersionAcl""#, r#""Sid":"NoPublicAcls""#];
    let unmarked = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
    let is_for_anonymous = |statement: &Value| match statement.get("Principal") {
        Some(principal) => {
            let is_bound = statement["Condition"]["StringEquals"]["aws:PrincipalType"] == "Anonymous";
            principal == "*" && (statement["Effect"] == "Allow" || is_bound)
        }
        None => true,
    };
    policy == marked(statements)
        || (text == unmarked && marks.iter().any(|mark| text.contains(mark)) && statements.iter().all(is_for_anonymous))
}

/// The buckets that an [`exclusion`] in a stored policy names.
pub(crate) fn excluded_buckets(text: &str) -> Vec<String> {
    let policy: Value = serde_json::from_str(text).unwrap_or_default();
    let found = policy["Statement"].as_array().into_iter().flatten().find(|it| it["Sid"] == EXISTING_BUCKETS);
    let resources = found.and_then(|statement| statement["Resource"].as_array()).into_iter().flatten();
    resources.filter_map(|arn| Some(arn.as_str()?.strip_prefix(ARN)?.strip_suffix("/*")?.to_owned())).collect()
}

/// The statement that denies everything in some buckets.
pub(super) fn exclusion(buckets: &[&String]) -> Value {
    let resources: Vec<_> =
        buckets.iter().flat_map(|name| [format!("{ARN}{name}"), format!("{ARN}{name}/*")]).collect();
    json!({ "Sid": EXISTING_BUCKETS, "Effect": "Deny", "Action": ["s3:*"], "Resource": resources })
}

/// `None` if the statements allow nothing.
pub(super) fn write(statements: &[Value]) -> Result<Option<String>, Untranslatable> {
    if statements.iter().all(|statement| statement["Effect"] == "Deny") {
        return Ok(None);
    }
    let text = marked(statements).to_string();
    if text.len() > IDENTITY_DOCUMENT_LEN_MAX { Err(Untranslatable::too_long()) } else { Ok(Some(text)) }
}

fn marked(statements: &[Value]) -> Value {
    let hash = blake3::hash(json!(statements).to_string().as_bytes()).to_hex();
    let id = format!("imported-{}", &hash.as_str()[..16]);
    json!({ "Version": "2012-10-17", "Id": id, "Strict": true, "Statement": statements })
}
