//! The tags, locks and ACL of a version in the source.
//!
//! Stores leave tags and locks out of headers and listings if the key may not read them. Their subresources return an error
//! instead, so only those can change what a copy already has.

use api::import::{Attributes, Retention};
use client::Request;
use client::xml::Element;
use http::HeaderMap;

use crate::Source;
use crate::details::{self, Locks, Tags, text};
use crate::fact::Fact;
use crate::job::Job;
use crate::listing::Listed;
use crate::store::Fault;

const SUBRESOURCE_LEN_MAX: usize = 256 << 10;
/// The error codes for a version without tags or without a lock.
const UNSET: [&str; 5] = [
    "NoSuchTagSet",
    "NoSuchObjectLockConfiguration",
    "NoSuchObjectLegalHold",
    "NoSuchObjectRetention",
    "ObjectLockConfigurationNotFoundError",
];

/// Whether the listing tells all that the source has to tell.
pub(crate) fn are_listed(job: &Job, listed: &Listed) -> bool {
    (listed.tags.is_some() || !job.survey.reads_tags) && (listed.locks.is_some() || !job.prepared.locked)
}

/// The tags and locks of a version that is about to be copied. `headers` are those of the source's response.
pub(crate) async fn of_new(job: &Job, key: &str, listed: &Listed, headers: &HeaderMap) -> Result<Attributes, Fault> {
    let (source, request) = (&job.import.source, || details::request(job, key, &listed.id));
    let Locks { retention, legal_hold } = match listed.locks {
        _ if !job.prepared.locked => Locks::default(),
        Some(locks) => locks,
        None => {
            let mut locks = Locks::read(|name| text(headers, name))?;
            if locks.retention.is_none() {
                locks.retention = read_retention(source, request()).await?;
            }
            if locks.legal_hold.is_none() {
                locks.legal_hold = read_legal_hold(source, request()).await?.then_some(true);
            }
            locks
        }
    };
    let count = text(headers, "x-amz-tagging-count").map_or(Ok(0), str::parse::<usize>);
    let mut tags = listed.tags.clone().unwrap_or_default();
    if !count.is_ok_and(|count| count <= tags.len()) {
        tags = read_tags(source, request()).await?;
    }
    Ok(Attributes { tags, retention, legal_hold })
}

/// The tags and locks that the copy of a version should have. It has `ours`.
pub(crate) async fn of_imported(
    job: &Job,
    key: &str,
    listed: &Listed,
    ours: &Attributes,
    trusts_listed_tags: bool,
) -> Result<Attributes, Fault> {
    let (source, request) = (&job.import.source, || details::request(job, key, &listed.id));
    if !are_listed(job, listed) || !trusts_listed_tags {
        job.import.pace_version().await;
    }
    let mut wanted = ours.clone();
    if job.survey.reads_tags {
        // A store hides all of a version's tags or none.
        let tags = listed.tags.clone().filter(|tags| trusts_listed_tags || !tags.is_empty());
        wanted.tags = confirmed(tags, &ours.tags, || read_tags(source, request())).await?;
    }
    if job.prepared.locked {
        let retention = listed.locks.map(|locks| locks.retention);
        wanted.retention = confirmed(retention, &ours.retention, || read_retention(source, request())).await?;
        let (hold, is_held) = (listed.locks.map(|locks| locks.legal_hold == Some(true)), ours.legal_hold == Some(true));
        if confirmed(hold, &is_held, || read_legal_hold(source, request())).await? != is_held {
            wanted.legal_hold = Some(!is_held);
        }
    }
    Ok(wanted)
}

pub(crate) async fn read_tags(source: &Source, version: Request) -> Result<Tags, Fault> {
    let tag = |tag: &Element| {
        Ok((tag.required("Key").map_err(Fault::Source)?.to_owned(), tag.value("Value").unwrap_or_default().to_owned()))
    };
    subresource(source, version, "tagging", "Tagging").await?.items("TagSet").iter().map(tag).collect()
}

pub(crate) async fn read_retention(source: &Source, version: Request) -> Result<Option<Retention>, Fault> {
    let root = subresource(source, version, "retention", "Retention").await?;
    let value = |header: &str| match header {
        "x-amz-object-lock-mode" => root.value("Mode"),
        "x-amz-object-lock-retain-until-date" => root.value("RetainUntilDate"),
        _ => None,
    };
    Ok(Locks::read(value)?.retention)
}

pub(crate) async fn read_legal_hold(source: &Source, version: Request) -> Result<bool, Fault> {
    match subresource(source, version, "legal-hold", "LegalHold").await?.value("Status") {
        Some("ON") => Ok(true),
        Some("OFF") | None => Ok(false),
        Some(status) => Err(Fault::malformed(format!("a legal hold is {status:?}"))),
    }
}

/// Whether the version's ACL grants anything to someone other than its owner.
pub(crate) async fn is_shared(source: &Source, version: Request) -> Result<bool, Fault> {
    Ok(grants_to_others(&subresource(source, version, "acl", "AccessControlPolicy").await?))
}

/// [`is_shared`] for an ACL of either store.
pub(crate) fn grants_to_others(acl: &Element) -> bool {
    let owner = acl.child("Owner").and_then(|owner| owner.value("ID"));
    let mut grantees = acl.items("AccessControlList").iter().filter_map(|grant| grant.child("Grantee"));
    grantees.any(|grantee| grantee.value("URI").is_some() || grantee.value("ID") != owner)
}

/// A value that differs from `ours` counts only if the next read gives it too. `listed` saves the first read.
async fn confirmed<T: PartialEq, F>(listed: Option<T>, ours: &T, read: impl Fn() -> F) -> Result<T, Fault>
where
    F: Future<Output = Result<T, Fault>>,
{
    let mut previous = match listed {
        Some(listed) if listed == *ours => return Ok(listed),
        listed => listed,
    };
    for _ in 0..3 {
        let found = Box::pin(read()).await?;
        if found == *ours || previous.as_ref() == Some(&found) {
            return Ok(found);
        }
        previous = Some(found);
    }
    Err(Fault::Changed)
}

/// The document is empty if the source confirms that the version has none.
async fn subresource(source: &Source, version: Request, name: &str, root: &str) -> Result<Element, Fault> {
    let response = source.read(version.query(name, ""), SUBRESOURCE_LEN_MAX).await;
    let Some(body) = Fact::of(response, &UNSET).known().map_err(Fault::of_read)? else { return Ok(Element::default()) };
    // Some stores put `ObjectLock` before the names of the locks.
    let document = Some(Element::parse(&body).map_err(Fault::Source)?).filter(|document| document.name.ends_with(root));
    document.ok_or_else(|| Fault::malformed(format!("the response to ?{name} is not a <{root}>")))
}
