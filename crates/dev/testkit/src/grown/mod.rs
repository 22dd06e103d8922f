//! A cluster that is no longer new; `docs/internals/testing.md` describes it.
//!
//! A [`Recipe`] has the sizes and settings, and grows any running cluster through S3, so it also works with earlier
//! releases. [`Cluster`] starts processes and applies a recipe. The product test applies one to its own processes.

mod cluster;
mod journals;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use client::Client;
use client::api::buckets::SetInlineLimit;
use futures::{StreamExt as _, TryStreamExt as _, stream};

pub use cluster::Cluster;
pub use journals::Journal;

use crate::volumes::Volumes;

/// The bucket whose objects are inline, and so make up the state.
pub const STATE_BUCKET: &str = "grown-state";
/// The bucket whose objects are chunk files.
pub const CHUNK_BUCKET: &str = "grown-chunks";
/// The length of each object in [`STATE_BUCKET`].
pub const OBJECT_LEN: u64 = 100_000;
/// The length of each object in [`CHUNK_BUCKET`].
pub const CHUNK_LEN: u64 = 16 << 10;

/// Requests that run at once.
const REQUESTS: usize = 16;
/// Growth that takes longer has hung.
const GROWTH_TIME_MAX: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The sizes of a grown cluster.
#[derive(Clone, Copy, Debug)]
pub struct Recipe {
    /// The objects in [`STATE_BUCKET`].
    pub objects: u64,
    /// The objects in [`CHUNK_BUCKET`].
    pub chunks: u64,
    /// The segments that each member's journal has filled and trimmed.
    pub trimmed_segments: u64,
    /// The rate of the link into each member.
    pub link_bits_per_second: u64,
    /// The free space of each volume, apart from the reserve and the space for four more journal segments.
    pub free_len: u64,
    /// The members' `disk.reserve`, which `settings` must agree with.
    pub reserve_len: u64,
    /// Variables of the members.
    pub settings: &'static [(&'static str, &'static str)],
}

impl Recipe {
    /// Grows within seconds. A transfer of the state takes 4 s, and three objects cause a checkpoint.
    pub const SCALED: Self = Self {
        objects: 80,
        chunks: 300,
        trimmed_segments: 3,
        link_bits_per_second: 16_000_000,
        free_len: 16 << 20,
        reserve_len: 16 << 20,
        settings: &[
            ("ENTANGLE_DISK_JOURNAL", "256KiB"),
            ("ENTANGLE_DISK_RESERVE", "16MiB"),
            ("ENTANGLE_DISK_RETAIN", "16MiB"),
            ("ENTANGLE_TEST_SEGMENT_MIB", "8"),
            ("ENTANGLE_TEST_SMALL_STORE", "0"),
        ],
    };

    /// Changes no setting. A transfer of the state takes 90 s, and any write causes a checkpoint within 60 s.
    pub const DEFAULTS: Self = Self {
        objects: 900,
        chunks: 3000,
        trimmed_segments: 3,
        link_bits_per_second: 8_000_000,
        free_len: 180 << 20,
        reserve_len: types::limits::RESERVE_LEN,
        settings: &[],
    };

    /// The bytes of the inline objects.
    pub fn state_len(&self) -> u64 {
        self.objects * OBJECT_LEN
    }

    /// The settings that a build knows. An earlier release refuses the others, and grows with its defaults instead.
    pub fn settings_for(&self, binary: &Path) -> Result<Vec<(&'static str, String)>> {
        let mut known = Vec::new();
        for (name, value) in self.settings {
            let mut probe = Command::new(binary);
            probe.args(["completions", "bash"]).env_clear().env(name, value).stdout(Stdio::null());
            let probed = probe.output().with_context(|| format!("cannot run {}", binary.display()))?;
            if probed.status.success() {
                known.push((*name, (*value).to_owned()));
            } else {
                let error = String::from_utf8_lossy(&probed.stderr);
                ensure!(error.contains(name), "{} does not run: {error}", binary.display());
            }
        }
        Ok(known)
    }

    /// Writes the objects, and overwrites the inline ones until the journals in all data directories are old enough.
    /// A change of members begins new journals, so the group must be complete.
    pub async fn grow(&self, members: &[Client], data: &[PathBuf]) -> Result<()> {
        let deadline = Instant::now() + GROWTH_TIME_MAX;
        for bucket in [STATE_BUCKET, CHUNK_BUCKET] {
            retry(deadline, || async {
                if members[0].has_bucket(bucket).await? { Ok(()) } else { members[0].create_bucket(bucket).await }
            })
            .await?;
        }
        let no_inline = SetInlineLimit { bytes: Some(0) };
        retry(deadline, || members[0].api().set_inline_limit(CHUNK_BUCKET, &no_inline)).await?;
        let put = |(bucket, number): Object| async move {
            let (member, key) = (&members[number as usize % members.len()], key(number));
            retry(deadline, || member.put_object(bucket, &key, content((bucket, number)))).await.map(drop)
        };
        for_each(self.all_objects(), put).await?;
        let mut overwrites = (0..self.objects).map(|number| (STATE_BUCKET, number)).cycle();
        loop {
            let journals: Vec<Journal> = data.iter().map(|data| Journal::of(data)).collect();
            if journals.iter().all(|journal| journal.trimmed_segments >= self.trimmed_segments) {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "the journals are not trimmed: {journals:?}");
            for_each(overwrites.by_ref().take(REQUESTS), put).await?;
        }
    }

    /// Makes a member's directories volumes that have little free space. The first must be the data directory.
    pub fn fit_volumes(&self, volumes: &Volumes, directories: &[PathBuf]) {
        volumes.leave_free(directories, self.volume_free_len(&directories[0]));
    }

    /// Reads every object of the recipe at a node.
    pub async fn check(&self, node: &Client) -> Result<()> {
        let deadline = Instant::now() + crate::wait::LIMIT;
        for_each(self.all_objects(), |(bucket, number)| async move {
            let key = key(number);
            let body = retry(deadline, || node.read_object(bucket, &key, OBJECT_LEN as usize)).await;
            let body = body.with_context(|| format!("cannot read {bucket}/{key}"))?;
            ensure!(body == content((bucket, number)), "{bucket}/{key} has other bytes");
            Ok(())
        })
        .await
    }

    /// Deletes every object of the recipe.
    pub async fn delete(&self, node: &Client) -> Result<()> {
        let deadline = Instant::now() + crate::wait::LIMIT;
        for_each(self.all_objects(), |(bucket, number)| async move {
            let key = key(number);
            retry(deadline, || node.delete_object(bucket, &key)).await
        })
        .await
    }

    fn volume_free_len(&self, data: &Path) -> u64 {
        self.reserve_len + 4 * Journal::of(data).segment_len + self.free_len
    }

    fn all_objects(&self) -> impl Iterator<Item = Object> + use<> {
        let chunks = (0..self.chunks).map(|number| (CHUNK_BUCKET, number));
        chunks.chain((0..self.objects).map(|number| (STATE_BUCKET, number)))
    }
}

/// A bucket and a number.
type Object = (&'static str, u64);

fn key(number: u64) -> String {
    format!("old/{number:06}")
}

/// Bytes that do not compress, and that no other object has.
fn content((bucket, number): Object) -> Bytes {
    let mut bytes = vec![0; if bucket == STATE_BUCKET { OBJECT_LEN } else { CHUNK_LEN } as usize];
    blake3::Hasher::new().update(bucket.as_bytes()).update(&number.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes.into()
}

async fn for_each<F: Future<Output = Result<()>>>(
    objects: impl Iterator<Item = Object>,
    request: impl Fn(Object) -> F,
) -> Result<()> {
    stream::iter(objects).map(request).buffer_unordered(REQUESTS).try_collect().await
}

/// Repeats a request that the cluster may refuse for a while, as it does under overload.
async fn retry<T, F: Future<Output = Result<T, client::Error>>>(
    deadline: Instant,
    request: impl Fn() -> F,
) -> Result<T> {
    loop {
        match request().await {
            Err(error) if error.is_retryable() && Instant::now() < deadline => tokio::time::sleep(RETRY_PAUSE).await,
            result => return Ok(result?),
        }
    }
}
