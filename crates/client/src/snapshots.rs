//! Bucket snapshots, rollbacks, forks and seals.

use api::snapshots::{Changed, DiffPage, DiffRequest, History, HistoryChange, RestoreRequest, Restored};
use bytes::Bytes;
use http::Method;

use crate::typed::native;
use crate::{Api, Client, Error, Parsed};

/// Snapshots.
impl Api<'_> {
    /// The snapshots, the window and the schedule of a bucket.
    pub async fn history(self, bucket: &str) -> Result<Parsed<History>, Error> {
        self.get(&format!("snapshots/{bucket}")).await
    }

    /// Takes, deletes, retains or seals a snapshot, rolls back, forks, or sets the window or the schedule.
    pub async fn change_history(self, bucket: &str, change: &HistoryChange) -> Result<Parsed<Changed>, Error> {
        self.send(Method::POST, &format!("snapshots/{bucket}"), change).await
    }

    /// Makes the shortening of a bucket's window final, which frees the older history. Needs cluster version 7.
    pub async fn discard_former_window(self, bucket: &str) -> Result<Parsed<Changed>, Error> {
        self.call(native(Method::DELETE, &format!("snapshots/{bucket}/former-window"))).await
    }

    /// One page of the differences between two points in a bucket's history.
    pub async fn diff(self, bucket: &str, request: &DiffRequest) -> Result<Parsed<DiffPage>, Error> {
        self.send(Method::POST, &format!("snapshots/{bucket}/diff"), request).await
    }

    /// Restores one page of keys from a point in a bucket's history.
    pub async fn restore(self, bucket: &str, request: &RestoreRequest) -> Result<Parsed<Restored>, Error> {
        self.send(Method::POST, &format!("snapshots/{bucket}/restore"), request).await
    }
}

impl Client {
    /// The receipt file that proves the seal of a snapshot.
    pub async fn seal_receipt(&self, bucket: &str, snapshot: &str) -> Result<Bytes, Error> {
        self.read(native(Method::GET, &format!("snapshots/{bucket}/receipt")).query("name", snapshot)).await
    }

    /// The next lines of a sealed snapshot's manifest, for the keys above `after`. Empty at the end.
    pub async fn manifest_page(&self, bucket: &str, snapshot: &str, after: &str) -> Result<Bytes, Error> {
        let request = native(Method::GET, &format!("snapshots/{bucket}/manifest"));
        self.read(request.query("name", snapshot).query("after", after)).await
    }
}
