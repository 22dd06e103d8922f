//! Moving buckets between groups.

use api::moves::{Drain, Draining, Moves, NewMove, PlannedMove};
use http::Method;

use crate::typed::native;
use crate::{Api, Error, Parsed};

/// Moves, splits and drains. They continue without the client.
impl Api<'_> {
    /// The moves in progress, and the size and the load of each group.
    pub async fn moves(self) -> Result<Parsed<Moves>, Error> {
        self.get("moves").await
    }

    /// Begins to move or to split a bucket.
    pub async fn move_bucket(self, bucket: &str, request: &NewMove) -> Result<Parsed<PlannedMove>, Error> {
        self.send(Method::POST, &format!("moves/{bucket}"), request).await
    }

    /// Ends a move. Keys that have changed groups stay where they are.
    pub async fn cancel_move(self, bucket: &str) -> Result<(), Error> {
        self.client.read(native(Method::DELETE, &format!("moves/{bucket}"))).await.map(drop)
    }

    /// Begins to move all buckets out of a group, which gets no new ones.
    pub async fn drain_group(self, group: &str, request: &Drain) -> Result<Parsed<Draining>, Error> {
        self.send(Method::POST, &format!("groups/{group}/drain"), request).await
    }

    /// Lets a group get new buckets again. Its moves continue.
    pub async fn cancel_drain(self, group: &str) -> Result<(), Error> {
        self.client.read(native(Method::DELETE, &format!("groups/{group}/drain"))).await.map(drop)
    }

    /// Like [`Api::remove_group`], even if the group's ledger has the receipts of objects that have moved away.
    pub async fn remove_group_and_ledger(self, group: &str, force: bool) -> Result<(), Error> {
        let request = native(Method::DELETE, &format!("groups/{group}")).query("discard-ledger", "");
        self.client.read(if force { request.query("force", "") } else { request }).await.map(drop)
    }
}
