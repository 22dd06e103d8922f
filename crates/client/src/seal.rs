//! The seal of a node's keys directory.

use api::seal::{Seal, SealKeys};
use http::Method;

use crate::typed::native;
use crate::{Api, Error, Parsed};

/// Sealed keys. Each call concerns one node. Releases before 0.5.0 lack the route.
impl Api<'_> {
    /// The state of the seal. With `check`, the node first asks its key service.
    pub async fn key_seal(self, check: bool) -> Result<Parsed<Seal>, Error> {
        self.call(native(Method::GET, "seal").query("check", if check { "true" } else { "false" })).await
    }

    /// Seals the keys directory under a new directory key.
    pub async fn seal_keys(self, request: &SealKeys) -> Result<Parsed<Seal>, Error> {
        self.send(Method::POST, "seal", request).await
    }

    /// Stores the keys as plain files again.
    pub async fn unseal_keys(self) -> Result<Parsed<Seal>, Error> {
        self.call(native(Method::DELETE, "seal")).await
    }
}
