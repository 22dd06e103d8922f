//! The finalizer that keeps a resource until the operator has dealt with its part of the store.

use kube::ResourceExt as _;
use serde_json::json;

use crate::error::Error;
use crate::kubernetes::{Context, Kind};

pub const FINALIZER: &str = "entangle.io/cleanup";

pub async fn set_finalizer<K: Kind>(context: &Context, resource: &K, is_wanted: bool) -> Result<(), Error> {
    let mut finalizers = resource.finalizers().to_vec();
    if finalizers.iter().any(|name| name == FINALIZER) == is_wanted {
        return Ok(());
    }
    finalizers.retain(|name| name != FINALIZER);
    finalizers.extend(is_wanted.then(|| FINALIZER.to_owned()));
    // The version makes the patch fail if another controller has changed the list.
    let patch = json!({ "metadata": { "finalizers": finalizers, "resourceVersion": resource.resource_version() } });
    context.namespace(resource).merge::<K>(&resource.name_any(), patch).await
}
