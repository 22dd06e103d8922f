//! What a run reads before its first write: the source's buckets, and what its key may see of each.

use client::xml::Element;
use client::{Error, Request};
use http::Method;

use crate::fact::Fact;
use crate::listing::{Listed, Listing};
use crate::source::{GOOGLE_HEADER, has_dot_segment};
use crate::store::{Fault, Transient as _, get, retry};
use crate::{Import, ImportError, Severity, Source, attributes, details, provenance};

/// Buckets that a source may list, and pages of that list.
const BUCKETS_MAX: usize = 100_000;
const BUCKET_NAME_LEN_MAX: usize = 255;
/// The owner of every bucket in every MinIO. It identifies a MinIO behind a proxy that replaces the header `Server`.
pub(crate) const MINIO_OWNER: &str = "02d6176db174dc93cb1b899f7c6078f08654445fe8cf1b6ce98d8855f66bdbf4";

/// A bucket of the source.
#[derive(Clone, Default)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    /// Its creation time, if the list of buckets is MinIO's.
    minio_created_ms: Option<u64>,
}

/// How a bucket's objects are read.
pub(crate) struct Survey {
    /// See [`provenance`].
    pub(crate) source_name: String,
    pub(crate) is_minio: bool,
    /// Whether the bucket was seen to have versioning, and object lock.
    pub(crate) settings: (bool, bool),
    /// Versions are listed, and read by their IDs.
    pub(crate) versioned: bool,
    /// The store has tags, and the key may read them. Otherwise the copies keep the tags that they have.
    pub(crate) reads_tags: bool,
    /// The store has ACLs of objects, and the key may read them.
    pub(crate) reads_acls: bool,
}

/// The buckets that are `named`, or all.
pub(crate) async fn buckets(source: &Source, named: &[String]) -> Result<Vec<Bucket>, ImportError> {
    let all = match all_buckets(source).await {
        Ok(all) if named.is_empty() => return Ok(all),
        Ok(all) => all,
        // A key for single buckets may not list the others.
        Err(fault) if !named.is_empty() && !fault.is_transient() => Vec::new(),
        Err(Fault::Source(error)) => return Err(ImportError::Source(error)),
        Err(other) => return Err(ImportError::Source(Error::Unexpected(other.to_string()))),
    };
    let mut buckets: Vec<Bucket> = Vec::new();
    for name in named {
        if buckets.iter().any(|bucket| bucket.name == *name) {
            continue;
        }
        let listed = all.iter().find(|bucket| bucket.name == *name).cloned();
        if listed.is_none() {
            let listing = source.document(&format!("/{name}"), &[("list-type", "2"), ("max-keys", "1")]).await;
            let found = Fact::of(listing, &["NoSuchBucket"]).known().map_err(ImportError::Source)?;
            found.ok_or_else(|| ImportError::NoSuchBucket(name.clone()))?;
        }
        buckets.push(listed.unwrap_or_else(|| Bucket { name: name.clone(), ..Bucket::default() }));
    }
    Ok(buckets)
}

/// Fails if the key may not list the bucket, read its objects or see their locks.
pub(crate) async fn bucket(import: &Import, Bucket { name, minio_created_ms }: &Bucket) -> Result<Survey, Fault> {
    let (source, path) = (&import.source, format!("/{name}"));
    let versioned = setting(source, &path, "versioning").await?.value("Status").is_some();
    let locked = setting(source, &path, "object-lock").await?.value("ObjectLockEnabled") == Some("Enabled");
    let is_minio = minio_created_ms.is_some() || {
        let headers = retry(|| source.head(Request::new(Method::HEAD, &path))).await;
        if headers.as_ref().is_ok_and(|headers| headers.contains_key(GOOGLE_HEADER)) {
            let message =
                "Google Cloud Storage's IAM policies, retention policies and holds are not read; check them yourself";
            import.findings.add(Severity::Note, "settings_not_read", name, message);
        }
        headers.is_ok_and(|headers| details::text(&headers, "server").is_some_and(|server| server.starts_with("MinIO")))
    };
    let source_name = provenance::name(&source.address(), *minio_created_ms);
    let mut survey =
        Survey { source_name, is_minio, settings: (versioned, locked), versioned, reads_tags: true, reads_acls: false };
    let sample = match Listing::new(source, name, versioned, is_minio).sample().await {
        Err(Fault::Unsupported(code, message)) => {
            import.findings.add(Severity::Skipped, code, name, message);
            survey.versioned = false;
            Listing::new(source, name, false, is_minio).sample().await
        }
        sample => sample,
    };
    let sample =
        sample.map_err(|fault| lacks(if versioned { "s3:ListBucketVersions" } else { "s3:ListBucket" }, fault))?;
    // A versioned bucket may show nothing but delete markers.
    if is_minio && (versioned || !sample.is_empty()) {
        let cause = if versioned { "has any version or delete marker" } else { "exists" };
        let message = format!(
            "MinIO does not list a key such as a/b while the key a {cause}, so it is not copied; \
             if there are such keys, copy a to another key, remove all versions of a, and run again"
        );
        import.findings.add(Severity::Note, "may_hide_objects", name, message);
    }
    if !sample.is_empty() {
        check_objects(import, name, &sample, &mut survey).await?;
    }
    Ok(survey)
}

async fn check_objects(
    import: &Import,
    name: &str,
    sample: &[(String, Listed)],
    survey: &mut Survey,
) -> Result<(), Fault> {
    let source = &import.source;
    let report = |severity, code, message: &str| import.findings.add(severity, code, name, message);
    let request = |(key, listed): &(String, Listed)| {
        get(&format!("/{name}/{key}"), survey.versioned.then_some(("versionId", listed.id.as_str())).as_slice())
    };
    let mut versions: Vec<Request> = sample.iter().map(request).collect();
    // Such a key cannot be read through a proxy, which says nothing about the other objects.
    versions.sort_by_key(|version| has_dot_segment(&version.path));
    let head = |version: Request| async move { retry(|| source.head(version.clone())).await.map_err(Fault::of_read) };
    require(if survey.versioned { "s3:GetObjectVersion" } else { "s3:GetObject" }, try_each(&versions, head).await)?;
    if survey.settings.1 && sample.iter().any(|(_, listed)| listed.locks.is_none()) {
        require(
            "s3:GetObjectRetention",
            try_each(&versions, |version| attributes::read_retention(source, version)).await,
        )?;
        require(
            "s3:GetObjectLegalHold",
            try_each(&versions, |version| attributes::read_legal_hold(source, version)).await,
        )?;
    }
    if let Err(fault) = try_each(&versions, |version| attributes::read_tags(source, version)).await {
        survey.reads_tags = false;
        if status(&fault) != Some(501) || survey.is_minio {
            let message = format!("the tags of its objects are unknown: {}", lacks("s3:GetObjectTagging", fault));
            report(Severity::Skipped, "tags_unknown", &message);
        }
    }
    if survey.is_minio {
        return Ok(());
    }
    let is_shared = attributes::is_shared(source, versions[0].clone()).await;
    survey.reads_acls = is_shared.is_ok();
    report(
        if matches!(is_shared, Ok(true)) { Severity::Skipped } else { Severity::Note },
        "object_acls",
        "ACLs of single objects are not carried over, so the copies are private; grant access with a bucket policy",
    );
    Ok(())
}

/// Reads one version after the other while they are forbidden or gone. One such version says nothing about the key's rights.
async fn try_each<T, F>(versions: &[Request], read: impl Fn(Request) -> F) -> Result<(), Fault>
where
    F: Future<Output = Result<T, Fault>>,
{
    let mut result = Ok(());
    for version in versions {
        result = read(version.clone()).await.map(drop);
        if !matches!(&result, Err(fault) if matches!(fault, Fault::Changed) || status(fault) == Some(403)) {
            break;
        }
    }
    result
}

/// Other faults than a denial are left to the copy, which reports them for each key.
fn require(right: &str, result: Result<(), Fault>) -> Result<(), Fault> {
    match result {
        Err(fault) if status(&fault) == Some(403) => Err(lacks(right, fault)),
        _ => Ok(()),
    }
}

fn lacks(right: &str, mut fault: Fault) -> Fault {
    if let Fault::Source(Error::Refused(refused)) = &mut fault
        && refused.status == 403
    {
        refused.message = format!("{}; the key needs {right}", refused.message.trim_end_matches('.'));
    }
    fault
}

fn status(fault: &Fault) -> Option<u16> {
    if let Fault::Source(Error::Refused(refused)) = fault { Some(refused.status) } else { None }
}

/// The document is empty if the setting is absent. It is also empty if the key may not read it: `settings::prepare` then
/// decides whether the bucket can do without.
async fn setting(source: &Source, path: &str, name: &str) -> Result<Element, Fault> {
    match Fact::of_setting(source.document(path, &[(name, "")]).await) {
        Fact::Present(body) if !body.trim_ascii().is_empty() => Element::parse(&body).map_err(Fault::Source),
        Fact::Unknown(Error::Refused(mut refused)) if refused.code != "AccessDenied" => {
            refused.message = format!("{} (for ?{name})", refused.message);
            Err(Fault::Source(refused.into()))
        }
        Fact::Present(_) | Fact::Absent | Fact::Unknown(Error::Refused(_)) => Ok(Element::default()),
        Fact::Unknown(error) => Err(Fault::Source(error)),
    }
}

async fn all_buckets(source: &Source) -> Result<Vec<Bucket>, Fault> {
    let (mut buckets, mut token) = (Vec::new(), None::<String>);
    for _ in 0..BUCKETS_MAX {
        let query: Vec<(&str, &str)> = token.iter().map(|token| ("continuation-token", token.as_str())).collect();
        let root = source.document("/", &query).await.and_then(|body| Element::parse(&body)).map_err(Fault::Source)?;
        if root.name != "ListAllMyBucketsResult" {
            return Err(Fault::malformed("it is not a list of buckets; name the S3 port of the source"));
        }
        let is_minio = root.child("Owner").and_then(|owner| owner.value("ID")) == Some(MINIO_OWNER);
        for bucket in root.items("Buckets") {
            let name = bucket.required("Name").map_err(Fault::Source)?.to_owned();
            if name.len() > BUCKET_NAME_LEN_MAX || name.contains('/') {
                return Err(Fault::malformed("the list of buckets has an invalid name"));
            }
            let created_ms = bucket.value("CreationDate").and_then(|date| details::date_ms(date).ok());
            buckets.push(Bucket { name, minio_created_ms: created_ms.filter(|ms| is_minio && *ms > 0) });
        }
        match root.value("ContinuationToken") {
            None => return Ok(buckets),
            Some(next) if token.as_deref() == Some(next) || buckets.len() > BUCKETS_MAX => break,
            Some(next) => token = Some(next.to_owned()),
        }
    }
    Err(Fault::malformed("the list of buckets does not end"))
}
