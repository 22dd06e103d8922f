//! Creates a bucket, fills it, empties it and deletes it, each time in a random location and through random nodes.
//!
//! A request without an answer may take effect at any later time, even in the next bucket of the name. So every key is written once,
//! and the checks rest only on acknowledged requests.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use client::{List, MultipartUpload, Request};
use http::Method;

use super::probe::{Answer, CHANGE_TIMEOUT, OBJECT_TIMEOUT, Probe, send};
use super::{Defect, EVERYWHERE, GROUPS};

pub(super) const OLD: &str = "shows what was deleted";
/// A request without an answer has ended within this time.
const LATE_MAX: Duration = Duration::from_secs(90);
const OBJECTS: usize = 3;

/// What one probe has done.
#[derive(Debug, Default)]
pub(super) struct Counts {
    /// Buckets that were deleted.
    pub(super) deleted: u64,
    /// Deletions that were refused because a concurrent write came first.
    pub(super) overtaken: u64,
    pub(super) listings: u64,
}

pub(super) struct Incarnations {
    probe: Probe,
    bucket: &'static str,
    counts: Counts,
    keys: u64,
    /// The longest delay of a write behind the deletion that it races. It adapts until each wins about half the time.
    head_start_ms: u64,
    /// Objects whose put was acknowledged, and that no request has tried to delete.
    present: BTreeSet<String>,
    /// Objects and uploads whose request had no answer.
    uncertain: BTreeSet<String>,
    /// Incomplete uploads. They do not keep the bucket from being deleted, and must go with it.
    uploads: BTreeSet<String>,
    /// The last deletion of the bucket that had no answer.
    uncertain_deletion: Option<Instant>,
}

impl Incarnations {
    pub(super) fn new(probe: Probe, bucket: &'static str) -> Self {
        let (present, uncertain, uploads) = Default::default();
        Self {
            probe,
            bucket,
            counts: Counts::default(),
            keys: 0,
            head_start_ms: 100,
            present,
            uncertain,
            uploads,
            uncertain_deletion: None,
        }
    }

    pub(super) async fn run(mut self) -> Counts {
        while self.round().await.is_some() {}
        self.counts
    }

    async fn round(&mut self) -> Option<()> {
        self.create().await?;
        if self.probe.defect == Some(Defect::OldObject) && self.counts.deleted > 0 {
            self.probe.insist(&self.object(Method::PUT, "object-1"), OBJECT_TIMEOUT).await?;
        }
        self.list().await?;
        for _ in 0..OBJECTS {
            let key = self.new_key("object");
            let answer = send(&self.probe.client(), self.object(Method::PUT, &key), OBJECT_TIMEOUT).await;
            self.note_put(key, answer.as_ref(), false)?;
            self.probe.pause(0).await;
        }
        self.start_upload().await?;
        if !self.present.is_empty() {
            // It is refused, or the next listing lacks objects. Empty shards close meanwhile, and must open again.
            self.delete_bucket().await?;
        }
        loop {
            self.probe.pause(500).await;
            self.empty().await?;
            if self.delete_during_write().await? {
                self.counts.deleted += 1;
                return Some(());
            }
        }
    }

    async fn create(&mut self) -> Option<()> {
        let mut request = Request::new(Method::PUT, format!("/{}", self.bucket));
        if let Some(location) = [GROUPS[1], GROUPS[2], EVERYWHERE, EVERYWHERE].get(self.probe.below(5)) {
            let constraint = format!("<LocationConstraint>{location}</LocationConstraint>");
            request = request.body(format!("<CreateBucketConfiguration>{constraint}</CreateBucketConfiguration>"));
        }
        let (answer, _) = self.probe.insist(&request, CHANGE_TIMEOUT).await?;
        self.probe.expect("CreateBucket", &answer, &["BucketAlreadyOwnedByYou"])
    }

    /// Lists objects and uploads, checks them, and returns the objects.
    async fn list(&mut self) -> Option<Vec<String>> {
        let objects = self.keys_of("a listing", List::objects(self.bucket), |listed| listed.key).await?;
        let uploads =
            self.keys_of("a listing of uploads", List::uploads(self.bucket), |listed| listed.upload.key).await?;
        let is_possible =
            |key: &&String| [&self.present, &self.uploads, &self.uncertain].iter().any(|set| set.contains(*key));
        if let Some(key) = objects.iter().chain(&uploads).find(|key| !is_possible(key)) {
            return self.probe.violated(&format!("the bucket {} {OLD}: {key}", self.bucket));
        }
        if let Some(key) = self.present.iter().find(|key| !objects.contains(key)) {
            return self.probe.violated(&format!("the bucket {} has lost {key}; it lists {objects:?}", self.bucket));
        }
        self.counts.listings += 1;
        Some(objects)
    }

    async fn keys_of<T>(&mut self, what: &str, list: List<T>, key: fn(T) -> String) -> Option<Vec<String>> {
        let (answer, _) = self.probe.insist(&list.request(), OBJECT_TIMEOUT).await?;
        self.expect_bucket(what, &answer)?;
        match list.parse(answer.body.as_bytes()) {
            _ if !answer.is_success() => Some(Vec::new()),
            Ok(page) => Some(page.entries.into_iter().map(key).collect()),
            Err(error) => self.probe.violated(&format!("{what} of {}: {error}", self.bucket)),
        }
    }

    async fn start_upload(&mut self) -> Option<()> {
        let key = self.new_key("upload");
        let request = MultipartUpload::create_request(self.bucket, &key);
        match send(&self.probe.client(), request, OBJECT_TIMEOUT).await {
            None => _ = self.uncertain.insert(key),
            Some(answer) if answer.is_success() => _ = self.uploads.insert(key),
            Some(answer) => self.expect_bucket("CreateMultipartUpload", &answer)?,
        }
        Some(())
    }

    async fn empty(&mut self) -> Option<()> {
        for key in self.list().await? {
            self.present.remove(&key);
            let (answer, _) = self.probe.insist(&self.object(Method::DELETE, &key), OBJECT_TIMEOUT).await?;
            self.expect_bucket("DeleteObject", &answer)?;
        }
        Some(())
    }

    /// Deletes the bucket while another node writes to it. If both succeed, the next listing lacks the object. Returns whether the
    /// bucket is gone.
    async fn delete_during_write(&mut self) -> Option<bool> {
        let key = self.new_key("object");
        let (client, request) = (self.probe.client(), self.object(Method::PUT, &key));
        let delay = Duration::from_millis(self.probe.random.below(self.head_start_ms));
        let put = async {
            tokio::time::sleep(delay).await;
            send(&client, request, OBJECT_TIMEOUT).await
        };
        let (put, is_gone) = tokio::join!(put, self.delete_bucket());
        self.note_put(key, put.as_ref(), true)?;
        let is_overtaken = !is_gone? && !self.present.is_empty();
        self.counts.overtaken += u64::from(is_overtaken);
        self.head_start_ms = if is_overtaken { self.head_start_ms * 2 } else { self.head_start_ms / 2 }.clamp(2, 3_000);
        is_gone
    }

    /// Returns whether the bucket is gone.
    async fn delete_bucket(&mut self) -> Option<bool> {
        let request = Request::new(Method::DELETE, format!("/{}", self.bucket));
        let (answer, is_repeated) = self.probe.insist(&request, CHANGE_TIMEOUT).await?;
        if is_repeated {
            self.uncertain_deletion = Some(Instant::now());
        }
        if answer.is("BucketNotEmpty") {
            return Some(false);
        }
        self.expect_bucket("DeleteBucket", &answer)?;
        self.uploads.clear();
        Some(true)
    }

    fn note_put(&mut self, key: String, answer: Option<&Answer>, is_deleting: bool) -> Option<()> {
        match answer {
            None => _ = self.uncertain.insert(key),
            Some(answer) if answer.is_success() => _ = self.present.insert(key),
            Some(answer) if is_deleting => self.probe.expect("PutObject", answer, &["NoSuchBucket"])?,
            Some(answer) => self.expect_bucket("PutObject", answer)?,
        }
        Some(())
    }

    /// The bucket's creation was acknowledged, so only a late deletion explains its absence.
    fn expect_bucket(&self, what: &str, answer: &Answer) -> Option<()> {
        let may_be_gone = self.uncertain_deletion.is_some_and(|sent| sent.elapsed() < LATE_MAX);
        self.probe.expect(
            &format!("{what} of {}", self.bucket),
            answer,
            if may_be_gone { &["NoSuchBucket"] } else { &[] },
        )
    }

    fn new_key(&mut self, kind: &str) -> String {
        self.keys += 1;
        format!("{kind}-{}", self.keys)
    }

    fn object(&self, method: Method, key: &str) -> Request {
        Request::new(method, format!("/{}/{key}", self.bucket))
    }
}
