//! Moving buckets between groups.

use api::groups::{Purge, Purged};
use api::moves::{Checked, Drain, Draining, Moves, MovesOverview, NewMove, PlannedMove};
use http::Method;

use crate::typed::{native, with_body};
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

    /// Like [`Api::moves`], with the spare copies and the buckets that need a new backup.
    pub async fn moves_overview(self) -> Result<Parsed<MovesOverview>, Error> {
        self.get("moves").await
    }

    /// Like [`Api::move_bucket`], with the warnings. `force` accepts a new group that is degraded, too small or less redundant.
    pub async fn move_bucket_checked(
        self,
        bucket: &str,
        request: &NewMove,
        force: bool,
    ) -> Result<Parsed<Checked<PlannedMove>>, Error> {
        let post = native(Method::POST, &format!("moves/{bucket}"));
        self.call(with_body(if force { post.query("force", "") } else { post }, request)?).await
    }

    /// Like [`Api::drain_group`], with the warnings and each bucket's new groups. `force` is as for [`Api::move_bucket_checked`].
    pub async fn drain_group_checked(
        self,
        group: &str,
        request: &Drain,
        force: bool,
    ) -> Result<Parsed<Checked<Draining>>, Error> {
        let post = native(Method::POST, &format!("groups/{group}/drain"));
        self.call(with_body(if force { post.query("force", "") } else { post }, request)?).await
    }

    /// Makes a group serve its spare or orphaned copy of a bucket's missing objects.
    pub async fn adopt_copy(self, group: &str, bucket: &str) -> Result<(), Error> {
        let request = Purge { bucket: bucket.to_owned() };
        self.send::<Purged>(Method::POST, &format!("groups/{group}/adopt"), &request).await.map(drop)
    }

    /// Makes a group serve its orphan in place of a bucket's present objects, which become an orphan.
    pub async fn replace_with_orphan(self, group: &str, bucket: &str) -> Result<(), Error> {
        let adopt = native(Method::POST, &format!("groups/{group}/adopt")).query("replace", "");
        self.client.read(with_body(adopt, &Purge { bucket: bucket.to_owned() })?).await.map(drop)
    }

    /// Like [`Api::purge_whole_orphan`], in spite of legal holds and retention in governance mode.
    pub async fn purge_locked_orphan(self, group: &str, request: &Purge) -> Result<Parsed<Purged>, Error> {
        let purge = native(Method::POST, &format!("groups/{group}/purge")).query("all", "").query("bypass-locks", "");
        self.client.for_group(group)?.api().call(with_body(purge, request)?).await
    }

    /// Ends a move. From cluster version 8 on, keys that have changed groups return.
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
