//! The history of a bucket as JSON.

use access::{Action, reads};
use api::snapshots::{Base, Fork, FormerWindow, History, Origin, Proof, Schedule, Seal, Snapshot, Version, Window};
use catalog::rows::{ObjectRow, SnapshotRow};
use catalog::{history, query};
use s3s::{S3Result, s3_error};
use s3wire::alias::Alias;
use s3wire::error;
use types::history::{Origin as StoredOrigin, Point};

use super::Call;

impl Call<'_> {
    pub(super) async fn list(&self) -> S3Result<History> {
        let (node, bucket) = (&self.routes.node, self.bucket);
        reads::catch_up_shared(node).await?;
        // A stolen owner's key could otherwise hide the snapshots from the administrator with a bucket policy.
        if !self.is_administrator() {
            let permission = self.context.native_permission().to_bucket(Action::ListBucketVersions, bucket);
            self.routes.authorizer.authorize(&permission).await?;
        }
        let view = node.read();
        let row = query::bucket(&view, bucket).map_err(|error| error::read(&error))?;
        node.admits(bucket, None).map_err(|error| error::write(&error))?;
        let row = row.ok_or_else(|| s3_error!(NoSuchBucket))?;
        row.admits_history().map_err(|refusal| error::refusal(&refusal))?;
        let stored = row.history;
        let stored = stored.as_deref();
        let snapshots = history::snapshots(&view, bucket).map_err(|error| error::read(&error))?;
        let forks = self.is_monitor()?.then(|| history::forks(&view, bucket)).transpose();
        let forks = forks.map_err(|error| error::read(&error))?;
        let fork = |(bucket, base): (String, catalog::rows::Base)| Fork { bucket, snapshot: base.snapshot };
        Ok(History {
            bucket: bucket.to_owned(),
            snapshots: snapshots.into_iter().map(|(name, row)| snapshot(bucket, name, row)).collect(),
            window: stored
                .and_then(|stored| stored.window.as_ref())
                .map(|window| Window { keep_s: window.keep_s, oldest_ms: window.oldest_ms() }),
            former_window: stored.and_then(former_window),
            schedule: stored
                .and_then(|stored| stored.schedule)
                .map(|schedule| Schedule { every_s: schedule.every_s, keep: schedule.keep }),
            base: stored.and_then(|stored| stored.base.clone()).map(|base| Base {
                source: base.source,
                snapshot: base.snapshot,
                settling: base.is_settling,
            }),
            forks: forks.map(|forks| forks.into_iter().map(fork).collect()),
            retained_bytes: node.retained(bucket).map(|usage| usage.bytes),
        })
    }
}

pub(super) fn alias(bucket: &str, name: &str) -> String {
    Alias { bucket: bucket.to_owned(), point: Point::Snapshot(name.to_owned()) }.to_string()
}

pub(super) fn former_window(history: &catalog::rows::History) -> Option<FormerWindow> {
    let former = history.former.as_ref()?;
    Some(FormerWindow { keep_s: former.window.keep_s, until_ms: former.until.unix_ms() })
}

pub(super) fn version(row: &ObjectRow) -> Version {
    Version { size: row.len, etag: row.etag(), modified_ms: row.modified_ms() }
}

fn snapshot(bucket: &str, name: String, row: SnapshotRow) -> Snapshot {
    let seal = row.seal.map(|seal| {
        let mut attested_by: Vec<u32> = seal.attestations.iter().map(|(member, _)| member.0).collect();
        attested_by.sort_unstable();
        let proof = seal.proof.map(|proof| Proof {
            objects: proof.contents.count,
            root: hex::encode(proof.contents.root),
            order: proof.order.to_hex(),
        });
        Seal { attested_by, proof }
    });
    Snapshot {
        alias: alias(bucket, &name),
        name,
        position: row.position.to_hex(),
        time_ms: row.position.timestamp.unix_ms(),
        principal: row.principal,
        origin: match row.origin {
            StoredOrigin::Manual => Origin::Manual,
            StoredOrigin::Scheduled => Origin::Scheduled,
            StoredOrigin::Undo => Origin::Undo,
            StoredOrigin::Pinned => Origin::Pinned,
        },
        retain_until_ms: row.retain_until_ms,
        seal,
    }
}
