//! Reads a setting from both stores, and decides whether the cluster's may change. A dry run differs only in [`Bucket::send`].

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use client::xml::Element;
use client::{Error, Request};
use http::Method;
use parking_lot::Mutex;

use super::document::{self, find, meaning};
use super::{Setting, local};
use crate::fact::Fact;
use crate::job::Job;
use crate::store::retry;
use crate::survey::{MINIO_OWNER, Survey};
use crate::{Import, Severity};

/// Bytes of a setting in the source.
const SETTING_LEN_MAX: usize = 2 << 20;

/// A bucket of the source, and that of the same name in the cluster.
pub(crate) struct Bucket<'a> {
    pub(super) import: &'a Import,
    pub(super) name: &'a str,
    /// Also applies the settings that would disturb further runs: lifecycle rules, notifications and the quota.
    pub(crate) switch_over: bool,
    /// The copy of its objects, once the bucket is prepared.
    pub(crate) job: Option<Arc<Job>>,
    pub(super) source_name: String,
    is_known_minio: bool,
    /// The result of [`local::find`], once it is known.
    pub(super) local_key: Mutex<Option<Option<String>>>,
    /// Some settings are checked before and after the copy, but reported once.
    reported: Mutex<BTreeSet<String>>,
}

impl<'a> Bucket<'a> {
    pub(crate) fn new(import: &'a Import, name: &'a str, survey: &Survey) -> Self {
        Self {
            import,
            name,
            switch_over: false,
            job: None,
            source_name: survey.source_name.clone(),
            is_known_minio: survey.is_minio,
            local_key: Mutex::default(),
            reported: Mutex::default(),
        }
    }

    pub(super) fn path(&self) -> String {
        format!("/{}", self.name)
    }

    /// Unlike the survey, this fails in doubt: a policy of MinIO must not be copied without translation.
    pub(super) async fn is_minio(&self) -> Result<bool, Error> {
        if self.is_known_minio {
            return Ok(true);
        }
        let source = &self.import.source;
        let headers = retry(|| source.head(Request::new(Method::HEAD, self.path()))).await?;
        if headers.get("server").is_some_and(|server| server.as_bytes().starts_with(b"MinIO")) {
            return Ok(true);
        }
        let mut listing = parse(&source.document(&self.path(), &[("max-keys", "1")]).await?)?;
        if listing.child("Contents").is_none() {
            listing = match source.document("/", &[]).await {
                Err(error) if is_denied(&error) => return Ok(false),
                buckets => parse(&buckets?)?,
            };
        }
        Ok(find(&listing, "ID").is_some_and(|owner| owner.text == MINIO_OWNER))
    }

    /// A document of the source; `None` if the source confirms its absence. Settings have no checksum, so each is read twice.
    pub(super) async fn read_source(&self, path: &str, query: (&str, &str)) -> Result<Option<Bytes>, Error> {
        let source = &self.import.source;
        let Some(body) = Fact::of_setting(source.document(path, &[query]).await).known()? else { return Ok(None) };
        // Some stores respond to an unknown parameter with a listing.
        if Element::parse(&body).is_ok_and(|root| root.name == "ListBucketResult") {
            return Ok(None);
        }
        if body.len() > SETTING_LEN_MAX {
            return Err(Error::TooLong { limit: SETTING_LEN_MAX });
        }
        // MinIO returns sets in any order.
        let sorted = |bytes: &[u8]| {
            let mut bytes = bytes.to_vec();
            bytes.sort_unstable();
            bytes
        };
        if sorted(&source.document(path, &[query]).await?) != sorted(&body) {
            return Err(Error::Unexpected("two reads of the setting differ".to_owned()));
        }
        Ok(Some(body))
    }

    /// A setting of the source; `None` if it is absent or empty.
    pub(super) async fn of_source(&self, (query, name): Setting) -> Result<Option<Element>, Error> {
        let Some(body) = self.read_source(&self.path(), (query, "")).await? else { return Ok(None) };
        let root = parse(&body)?;
        // Google Cloud Storage has its own document for CORS, which is a finding only if it has rules.
        if root.name != name && (root.name != "CorsConfig" || !root.children.is_empty()) {
            return Err(Error::Unexpected(format!("the setting is not a {name}")));
        }
        Ok(Some(root).filter(|root| !meaning(root).is_empty()))
    }

    pub(super) async fn read_target(&self, query: &str) -> Result<Option<Bytes>, Error> {
        match self.import.target.document(&self.path(), &[(query, "")]).await {
            Err(Error::Refused(refused)) if refused.code == "NoSuchBucket" && self.import.options.dry_run => Ok(None),
            response => Fact::of_setting(response).known(),
        }
    }

    pub(super) async fn of_target(&self, (query, _): Setting) -> Result<Option<Element>, Error> {
        let root = self.read_target(query).await?.map(|body| parse(&body)).transpose()?;
        Ok(root.filter(|root| !meaning(root).is_empty()))
    }

    /// The settings that the native API shows; `None` if the cluster lacks the bucket.
    pub(super) async fn described(&self) -> Result<Option<api::buckets::Bucket>, Error> {
        let usage = retry(|| self.import.target.client().api().usage()).await?.into_inner();
        Ok(usage.buckets.into_iter().find(|found| found.name == self.name))
    }

    pub(super) async fn copy(&self, setting: Setting) -> Result<bool, Error> {
        self.apply(setting, self.of_source(setting).await?.as_ref()).await
    }

    /// Gives the cluster's bucket a setting, or removes it. Returns false, after a finding, if the bucket keeps another one.
    pub(super) async fn apply(&self, setting: Setting, wanted: Option<&Element>) -> Result<bool, Error> {
        let existing = self.of_target(setting).await?;
        if existing.as_ref().map(meaning) == wanted.map(meaning) {
            return Ok(true);
        }
        if existing.is_some() && !self.may_replace(setting.0, wanted.is_some()).await? {
            return Ok(false);
        }
        self.write(setting.0, wanted.map(document::write)).await.map(|()| true)
    }

    /// Whether a setting that differs from the source's may be replaced or removed. Reports either outcome.
    pub(super) async fn may_replace(&self, setting: &str, is_in_source: bool) -> Result<bool, Error> {
        if !self.import.options.settings.replace {
            let how = if is_in_source { "differs from the source's" } else { "is not in the source" };
            let message =
                format!("the setting {setting} {how}, and is kept; change it, or run with --replace-settings");
            self.note(Severity::Skipped, "setting_differs", message);
            return Ok(false);
        }
        let may_replace = self.may_affect_objects(setting).await?;
        if may_replace {
            self.replaced(setting, is_in_source);
        }
        Ok(may_replace)
    }

    pub(super) fn replaced(&self, setting: &str, is_in_source: bool) {
        let how = if is_in_source { "replaced with the source's" } else { "removed, as in the source" };
        self.note(Severity::Note, "setting_replaced", format!("the setting {setting} is {how}"));
    }

    /// The source's settings may publish, expire, lock or hide only the source's objects. Reports a bucket that has others.
    pub(super) async fn may_affect_objects(&self, setting: &str) -> Result<bool, Error> {
        let known = self.local_key.lock().clone();
        let key = match known {
            Some(key) => key,
            None => Box::pin(local::find(self)).await?,
        };
        self.local_key.lock().replace(key.clone());
        let Some(key) = key else { return Ok(true) };
        let message = format!(
            "the setting {setting} is not applied, because it would affect objects that are not from this source, such as {key:?}; \
             move them and run again, or set it yourself"
        );
        self.note(Severity::Skipped, "local_objects", message);
        Ok(false)
    }

    /// `None` removes the setting.
    pub(super) async fn write(&self, query: &str, document: Option<String>) -> Result<(), Error> {
        let method = if document.is_some() { Method::PUT } else { Method::DELETE };
        self.send(Request::new(method, self.path()).query(query, "").body(document.unwrap_or_default())).await
    }

    /// Puts a setting through the native API.
    pub(super) async fn write_native(&self, route: &str, body: impl serde::Serialize) -> Result<(), Error> {
        let body = serde_json::to_vec(&body).map_err(|error| Error::Malformed(error.to_string()))?;
        self.send(Request::new(Method::PUT, format!("/_entangle/v1/{route}/{}", self.name)).body(body)).await
    }

    pub(super) async fn send(&self, request: Request) -> Result<(), Error> {
        if self.import.options.dry_run { Ok(()) } else { self.import.target.send(request).await.map(drop) }
    }

    pub(super) fn check<T>(&self, setting: &str, result: Result<T, Error>) -> Option<T> {
        result.inspect_err(|error| self.report(setting, error)).ok()
    }

    pub(super) fn report(&self, setting: &str, error: &Error) {
        let (severity, code) = if error.is_retryable() {
            (Severity::Failed, "setting_failed")
        } else {
            (Severity::Skipped, "setting_refused")
        };
        self.note(severity, code, format!("the setting {setting} is not carried over: {error}"));
    }

    pub(super) fn note(&self, severity: Severity, code: &'static str, message: impl Into<String>) {
        let message = message.into();
        if self.reported.lock().insert(message.clone()) {
            self.import.findings.add(severity, code, self.name, message);
        }
    }
}

/// Whether the store itself has refused the key.
pub(super) fn is_denied(error: &Error) -> bool {
    matches!(error, Error::Refused(refused) if refused.code == "AccessDenied")
}

pub(super) fn parse(body: &[u8]) -> Result<Element, Error> {
    let root = Element::parse(body).ok().filter(|root| !root.name.eq_ignore_ascii_case("html"));
    root.ok_or_else(|| Error::Unexpected("the response is not an S3 document".to_owned()))
}
