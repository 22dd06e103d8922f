//! Groups and locations.

use api::cluster::{Released, Upgraded};
use api::groups::{
    BucketGroups, Group, GroupNames, Groups, Locations, Losses, NewGroup, NewLocation, Purge, Purged, RemoveLost,
};
use api::ledger::WithRetired;
use http::Method;

use crate::typed::{native, with_body};
use crate::{Api, Client, Error, Parsed, Request};

/// Groups and locations.
impl Api<'_> {
    /// All groups, with their health. The node asks each of them.
    pub async fn groups(self) -> Result<Parsed<Groups>, Error> {
        self.get("groups").await
    }

    /// The names of the groups and the locations, which every access key may read.
    pub async fn group_names(self) -> Result<Parsed<GroupNames>, Error> {
        self.get("group-names").await
    }

    /// Like [`Api::group_names`], with the removed groups whose ledgers are still served.
    pub async fn ledger_names(self) -> Result<Parsed<WithRetired<GroupNames>>, Error> {
        self.get("group-names").await
    }

    /// Like [`Api::groups`], with those removed groups.
    pub async fn groups_and_retired(self) -> Result<Parsed<WithRetired<Groups>>, Error> {
        self.get("groups").await
    }

    /// Like [`Api::remove_group`], and names the group that keeps its ledger. Returns once that is copied.
    pub async fn retire_group(self, group: &str, heir: &str, force: bool) -> Result<(), Error> {
        let request = native(Method::DELETE, &format!("groups/{group}")).query("heir", heir);
        self.client.read(if force { request.query("force", "") } else { request }).await.map(drop)
    }

    /// Adds a group. Its nodes join with tokens from [`Api::issue_token`].
    pub async fn add_group(self, request: &NewGroup) -> Result<Parsed<Group>, Error> {
        self.send(Method::POST, "groups", request).await
    }

    /// Removes a group that has no bucket and is in no location; with `force`, even if it has orphaned buckets.
    pub async fn remove_group(self, group: &str, force: bool) -> Result<(), Error> {
        let request = native(Method::DELETE, &format!("groups/{group}"));
        self.client.read(if force { request.query("force", "") } else { request }).await.map(drop)
    }

    /// Removes a group that is lost for good, and deletes its buckets. This cannot be undone.
    pub async fn remove_lost_group(self, group: &str, request: &RemoveLost) -> Result<Parsed<Losses>, Error> {
        self.send(Method::POST, &format!("groups/{group}/remove-lost"), request).await
    }

    /// Makes a group copy all keys and bucket settings from the root group again.
    pub async fn resync_group(self, group: &str) -> Result<(), Error> {
        self.client.read(native(Method::POST, &format!("groups/{group}/resync"))).await.map(drop)
    }

    /// Lets a restored root continue without the keys and buckets of a silent group. From release 0.6.0 on.
    pub async fn skip_group(self, group: &str) -> Result<(), Error> {
        self.client.read(native(Method::POST, &format!("groups/{group}/skip"))).await.map(drop)
    }

    /// Deletes a part of an orphaned bucket. Repeat it until the response says that it is done.
    pub async fn purge_orphan(self, group: &str, request: &Purge) -> Result<Parsed<Purged>, Error> {
        self.client.for_group(group)?.api().send(Method::POST, &format!("groups/{group}/purge"), request).await
    }

    /// Deletes all of an orphaned bucket, even if the client disconnects. A node before 0.4.0 deletes only a part.
    pub async fn purge_whole_orphan(self, group: &str, request: &Purge) -> Result<Parsed<Purged>, Error> {
        let purge = native(Method::POST, &format!("groups/{group}/purge")).query("all", "");
        self.client.for_group(group)?.api().call(with_body(purge, request)?).await
    }

    /// Raises the cluster version of all groups, even if the client disconnects.
    pub async fn upgrade(self) -> Result<Parsed<Upgraded>, Error> {
        self.call(native(Method::POST, "upgrade")).await
    }

    /// Ends the quarantine of one group of a restored copy.
    pub async fn release(self) -> Result<Parsed<Released>, Error> {
        self.call(native(Method::POST, "release")).await
    }

    /// All locations.
    pub async fn locations(self) -> Result<Parsed<Locations>, Error> {
        self.get("locations").await
    }

    /// Adds or replaces a location. Returns all locations.
    pub async fn add_location(self, request: &NewLocation) -> Result<Parsed<Locations>, Error> {
        self.send(Method::POST, "locations", request).await
    }

    /// Removes a location that has no bucket. Returns the remaining ones.
    pub async fn remove_location(self, name: &str) -> Result<Parsed<Locations>, Error> {
        self.call(native(Method::DELETE, &format!("locations/{name}"))).await
    }

    /// The groups that hold a bucket.
    pub async fn bucket_groups(self, bucket: &str) -> Result<Parsed<BucketGroups>, Error> {
        self.get(&format!("bucket-groups/{bucket}")).await
    }

    /// The group that serves one key of a bucket. A node before 0.5.0 returns all groups of the bucket.
    pub async fn group_of_key(self, bucket: &str, key: &str) -> Result<Parsed<BucketGroups>, Error> {
        self.call(native(Method::GET, &format!("bucket-groups/{bucket}")).query("key", key)).await
    }
}

impl Client {
    /// Creates a bucket with a `LocationConstraint`.
    pub async fn create_bucket_in(&self, bucket: &str, location: &str) -> Result<(), Error> {
        let location = location.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        let body = format!(
            "<CreateBucketConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
             <LocationConstraint>{location}</LocationConstraint></CreateBucketConfiguration>"
        );
        self.read(Request::new(Method::PUT, format!("/{bucket}")).body(body)).await.map(drop)
    }
}
