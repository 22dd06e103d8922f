//! The routes for copies of buckets in other stores. Since 0.6.0.

use api::replication::{Check, CheckPage, Replication, ReplicationChange};
use http::Method;

use crate::{Api, Error, Parsed};

impl Api<'_> {
    /// The targets that are S3 stores, and the state of each copy.
    pub async fn replication(self) -> Result<Parsed<Replication>, Error> {
        self.get("replication").await
    }

    /// Defines a target, or begins a comparison. Returns the same as [`Api::replication`].
    pub async fn change_replication(self, request: &ReplicationChange) -> Result<Parsed<Replication>, Error> {
        self.send(Method::POST, "replication", request).await
    }

    /// Compares one page of one group's keys with their copies. Look at [`CheckPage::error`] first.
    pub async fn check_replication(self, request: &Check) -> Result<Parsed<CheckPage>, Error> {
        self.send(Method::POST, "replication/check", request).await
    }
}
