//! The normal form of an XML request document.
//!
//! s3s knows one name for each root element, drops CDATA sections, rejects most character references above U+FFFF, and skips
//! unknown elements below the root. This pass renames roots, writes all text out plainly, and refuses what would be skipped.

use bytes::Bytes;
use quick_xml::Reader;
use quick_xml::escape::escape;
use quick_xml::events::Event;

/// Root elements that SDKs send, and the names that s3s expects.
const ROOT_ALIASES: [(&str, &str); 6] = [
    ("BucketLifecycleConfiguration", "LifecycleConfiguration"),
    ("CompletedMultipartUpload", "CompleteMultipartUpload"),
    ("CreateBucketConstraint", "CreateBucketConfiguration"),
    ("MultipartUpload", "CompleteMultipartUpload"),
    ("ObjectLockLegalHold", "LegalHold"),
    ("ObjectLockRetention", "Retention"),
];

/// Every element in which s3s skips unknown children, and the children that the operations use.
const CHILDREN: [(&str, &[&str]); 24] = [
    ("AccelerateConfiguration", &["Status"]),
    ("AccessControlList", &["Grant"]),
    ("AccessControlPolicy", &["AccessControlList", "Owner"]),
    ("BucketLoggingStatus", &["LoggingEnabled"]),
    ("CORSConfiguration", &["CORSRule"]),
    ("CompleteMultipartUpload", &["Part"]),
    ("CreateBucketConfiguration", &["Bucket", "Location", "LocationConstraint", "Tags"]),
    ("Delete", &["Object", "Quiet"]),
    ("LegalHold", &["Status"]),
    ("LifecycleConfiguration", &["Rule"]),
    (
        "NotificationConfiguration",
        &["CloudFunctionConfiguration", "EventBridgeConfiguration", "QueueConfiguration", "TopicConfiguration"],
    ),
    ("ObjectLockConfiguration", &["ObjectLockEnabled", "Rule"]),
    ("OwnershipControls", &["Rule"]),
    (
        "PublicAccessBlockConfiguration",
        &["BlockPublicAcls", "BlockPublicPolicy", "IgnorePublicAcls", "RestrictPublicBuckets"],
    ),
    ("ReplicationConfiguration", &["Role", "Rule"]),
    ("RequestPaymentConfiguration", &["Payer"]),
    ("Retention", &["Mode", "RetainUntilDate"]),
    ("RoutingRules", &["RoutingRule"]),
    ("ServerSideEncryptionConfiguration", &["Rule"]),
    ("TagSet", &["Tag"]),
    ("Tagging", &["TagSet"]),
    ("Tags", &["Tag"]),
    ("VersioningConfiguration", &["MfaDelete", "Status"]),
    ("WebsiteConfiguration", &["ErrorDocument", "IndexDocument", "RedirectAllRequestsTo", "RoutingRules"]),
];

/// Elements of AWS and of MinIO that no operation supports. s3s would accept them, or refuse them without naming them.
const UNSUPPORTED: [&str; 5] = [
    "AllVersionsExpiration",
    "BlockedEncryptionTypes",
    "DelMarkerExpiration",
    "DeleteReplication",
    "ExpiredObjectAllVersions",
];

/// Levels of nesting; the deepest S3 document has six.
const DEPTH_MAX: usize = 16;

/// Why a document is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum XmlError {
    /// The document is not well-formed XML.
    #[error("The XML you provided was not well-formed.")]
    Malformed,
    /// An element is not allowed where it appears.
    #[error("The element {child} is not supported in {parent}.")]
    UnknownElement {
        /// The enclosing element.
        parent: String,
        /// The element.
        child: String,
    },
    /// This element has text where it may have none.
    #[error("The element {0} takes elements, not text.")]
    Text(String),
}

/// Rewrites a document. A body that is not XML, such as a policy, only loses its byte order mark.
pub fn normalize(document: &Bytes) -> Result<Bytes, XmlError> {
    let document = document.slice(if document.starts_with(b"\xef\xbb\xbf") { 3 } else { 0 }..);
    if !document.trim_ascii_start().starts_with(b"<") {
        return Ok(document);
    }
    let mut reader = Reader::from_str(core::str::from_utf8(&document).map_err(|_| XmlError::Malformed)?);
    reader.config_mut().expand_empty_elements = true;
    let mut output = Vec::with_capacity(document.len());
    let mut open: Vec<String> = Vec::new();
    loop {
        match reader.read_event().map_err(|_| XmlError::Malformed)? {
            Event::Start(start) => {
                let name = element(&open, start.name().as_ref())?;
                output.extend([b"<", name.as_bytes(), start.attributes_raw().as_bytes(), b">"].into_iter().flatten());
                open.push(name);
            }
            Event::End(_) => {
                let name = open.pop().ok_or(XmlError::Malformed)?;
                output.extend([b"</", name.as_bytes(), b">"].into_iter().flatten());
            }
            Event::Text(text) => push_text(&open, &text, &mut output)?,
            Event::CData(text) => push_text(&open, &escape(text.into_inner()), &mut output)?,
            Event::GeneralRef(reference) => {
                let text = match reference.resolve_char_ref().map_err(|_| XmlError::Malformed)? {
                    Some(character @ ('<' | '&')) => escape(character.to_string()).into_owned(),
                    Some(character) => character.to_string(),
                    None => ["&", &*reference, ";"].concat(),
                };
                push_text(&open, &text, &mut output)?;
            }
            Event::Eof if open.is_empty() && !output.is_empty() => return Ok(output.into()),
            Event::Eof | Event::Empty(_) => return Err(XmlError::Malformed),
            Event::Comment(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => {}
        }
    }
}

/// The normal name of an element below the `open` ones.
fn element(open: &[String], name: &str) -> Result<String, XmlError> {
    if open.len() >= DEPTH_MAX {
        return Err(XmlError::Malformed);
    }
    let Some(parent) = open.last() else {
        return Ok(ROOT_ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, root)| root).to_owned());
    };
    // The API reference spells it in both ways.
    let name = if name == "MFADelete" { "MfaDelete" } else { name };
    if children(parent).is_some_and(|known| !known.contains(&name)) || UNSUPPORTED.contains(&name) {
        return Err(XmlError::UnknownElement { parent: parent.clone(), child: name.chars().take(64).collect() });
    }
    Ok(name.to_owned())
}

fn children(element: &str) -> Option<&'static [&'static str]> {
    CHILDREN.iter().find(|(name, _)| *name == element).map(|(_, children)| *children)
}

/// s3s ignores text where it expects elements: `<Filter>logs/</Filter>` would select every object.
fn push_text(open: &[String], text: &str, output: &mut Vec<u8>) -> Result<(), XmlError> {
    let Some(parent) = open.last() else { return Ok(()) };
    let takes_elements = || ["And", "Filter", "Rule"].contains(&parent.as_str()) || children(parent).is_some();
    if !text.trim_ascii().is_empty() && takes_elements() {
        return Err(XmlError::Text(parent.clone()));
    }
    output.extend_from_slice(text.as_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normal(document: &'static str) -> Result<String, XmlError> {
        normalize(&Bytes::from(document)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    #[test]
    fn documents_keep_their_meaning() {
        for (sent, expected) in [
            ("<a><![CDATA[<&>]]></a>", "<a>&lt;&amp;&gt;</a>"),
            ("<a>&#x1F600;&#252;&#38;&#60;&amp;&#13;</a>", "<a>\u{1f600}ü&amp;&lt;&amp;\r</a>"),
            ("\u{feff}<?xml version=\"1.0\"?>\r\n<a x='y'><!-- <![CDATA[ --><b/> c </a>", "<a x='y'><b></b> c </a>"),
            ("<ObjectLockLegalHold xmlns=\"n\"/>", "<LegalHold xmlns=\"n\"></LegalHold>"),
            ("\u{feff}{\"text\":\"<![CDATA[x]]>\"}", "{\"text\":\"<![CDATA[x]]>\"}"),
            ("", ""),
        ] {
            assert_eq!(normal(sent).as_deref(), Ok(expected), "{sent}");
        }
    }

    #[test]
    fn what_would_be_skipped_is_refused() {
        let unknown = XmlError::UnknownElement { parent: "TagSet".to_owned(), child: "Tags".to_owned() };
        assert_eq!(normal("<Tagging><TagSet><Tags/></TagSet></Tagging>"), Err(unknown));
        for sent in ["<Filter>logs/</Filter>", "<Filter> <!-- > --> &amp;</Filter>", "<Filter><![CDATA[a]]></Filter>"] {
            assert_eq!(normal(sent), Err(XmlError::Text("Filter".to_owned())), "{sent}");
        }
        for sent in [
            "<a>",
            "<a></b>",
            "<a",
            "<!-- -->",
            "<a>&#xD800;</a>",
            "<a><a><a><a><a><a><a><a><a><a><a><a><a><a><a><a><a>",
        ] {
            assert_eq!(normal(sent), Err(XmlError::Malformed), "{sent}");
        }
    }
}
