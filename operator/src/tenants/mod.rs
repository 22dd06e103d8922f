//! The controllers of EntangleBuckets and EntangleAccessKeys, which application teams create in their own namespaces.
//!
//! These resources are untrusted, and so is their status. What a resource owns is recorded in the store: a bucket has a
//! tag with the resource's UID, and a key's ID contains it.

pub mod bucket;
pub mod crd;
pub mod key;
mod s3;
pub mod stored;

use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::controller::Action;
use kube::{Api, ResourceExt as _};

use crate::crd::EntangleCluster;
use crate::error::Error;
use crate::kubernetes::{Context, Kind, condition};
use crate::problems::{self, Problem};
use crd::{ClusterReference, Tenants};

/// Changes in the store and of a namespace's labels send no event, and are noticed within this time.
const INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

async fn find_cluster(
    context: &Context,
    resource: &impl Kind,
    reference: &ClusterReference,
) -> Result<Option<EntangleCluster>, Error> {
    let namespace = reference.namespace_for(resource);
    Ok(Api::namespaced(context.client.clone(), &namespace).get_opt(&reference.name).await?)
}

/// Whether the cluster's owner lets the namespace of `resource` use it.
async fn is_allowed(context: &Context, resource: &impl Kind, cluster: &EntangleCluster) -> Result<bool, Error> {
    let Some(tenants) = &cluster.spec.tenants else { return Ok(false) };
    let namespace = Api::<Namespace>::all(context.client.clone()).get(&context.namespace(resource).name).await?;
    Ok(admits(tenants, &namespace))
}

fn admits(tenants: &Tenants, namespace: &Namespace) -> bool {
    let labels = &tenants.namespace_labels;
    tenants.namespaces.contains(&namespace.name_any())
        || (!labels.is_empty() && labels.iter().all(|(name, value)| namespace.labels().get(name) == Some(value)))
}

/// The same error for a cluster that does not exist, so that a tenant cannot explore other namespaces.
fn not_allowed(resource: &impl Kind, reference: &ClusterReference) -> Error {
    Error::NotAllowed { cluster: format!("{}/{}", reference.namespace_for(resource), reference.name) }
}

/// The conditions `Ready` and `Stalled`, and when to look again.
async fn conclude(
    context: &Context,
    resource: &impl Kind,
    before: &[Condition],
    error: Option<&Error>,
) -> (Vec<Condition>, Action) {
    let problem = error.and_then(Problem::of_error);
    let reason =
        problem.as_ref().map_or(if error.is_some() { "Waiting" } else { "Provisioned" }, |problem| problem.reason);
    let message = error.map(ToString::to_string).unwrap_or_default();
    let ready = condition(resource, before, "Ready", error.is_none(), (reason, &message));
    let stalled = problems::stalled(context, resource, before, problem).await;
    (vec![ready, stalled], Action::requeue(if error.is_some() { RETRY_INTERVAL } else { INTERVAL }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn a_namespace_needs_its_name_listed_or_all_labels() {
        let namespace = from_value(json!({ "metadata": { "name": "shop", "labels": { "team": "a" } } })).unwrap();
        let is_admitted = |tenants: Value| admits(&from_value(tenants).unwrap(), &namespace);
        assert!(!is_admitted(json!({})));
        assert!(!is_admitted(json!({ "namespaces": ["other"], "namespaceLabels": {} })));
        assert!(!is_admitted(json!({ "namespaceLabels": { "team": "a", "storage": "yes" } })));
        assert!(is_admitted(json!({ "namespaces": ["shop"] })));
        assert!(is_admitted(json!({ "namespaceLabels": { "team": "a" } })));
    }
}
