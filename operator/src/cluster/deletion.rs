//! Keeps the resource of a group that holds buckets.

use api::groups::Group;
use client::Client;
use k8s_openapi::api::core::v1::Secret;

use super::groups;
use super::site::{SHORT, Site, state_name};
use crate::crd::EntangleCluster;
use crate::error::Error;
use crate::kubernetes::Context;

/// The number of the root group.
const ROOT: u32 = 1;

/// Fails unless the resource's members may go. Where that is unknown, it fails too.
pub async fn check(context: &Context, cluster: &EntangleCluster) -> Result<(), Error> {
    let namespace = context.namespace(cluster);
    let (Some(name), Some(join)) = (&cluster.spec.group, &cluster.spec.join) else { return Ok(()) };
    // It never had a member, or its namespace is being deleted.
    if namespace.get::<Secret>(&state_name(cluster)).await?.is_none() {
        return Ok(());
    }
    let (site, invitation) = (Site::open(context, cluster).await?, namespace.get::<Secret>(&join.name).await?);
    let at_members = async { find(&site.connect_any(None, SHORT).await?, name).await };
    let found = match (at_members.await, invitation) {
        (Ok(found), _) => Ok(found),
        // The members of a removed group refuse every request.
        (Err(_), Some(invitation)) => async { find(&groups::connect(&site, &invitation)?, name).await }.await,
        // The invitation is deleted with the root's resource, and so with the whole store.
        (Err(_), None) => return Ok(()),
    };
    let group = found.map_err(|cause| Error::UnknownBuckets { group: name.clone(), cause: cause.to_string() })?;
    if group.is_some_and(|group| would_lose_buckets(&group, |member| site.serial(member).is_some())) {
        return Err(Error::HoldsBuckets(name.clone()));
    }
    Ok(())
}

/// The group as the root knows it. A member that cannot reach the root lists the groups from an old map.
async fn find(client: &Client, name: &str) -> Result<Option<Group>, Error> {
    let groups = client.api().groups().await?.into_inner().groups;
    if !groups.iter().any(|group| group.id == ROOT && group.health.is_some()) {
        return Err(Error::NoRoot);
    }
    Ok(groups.into_iter().find(|group| group.name == name))
}

/// A resource with a minority of the members only extends a group of another Kubernetes cluster.
fn would_lose_buckets(group: &Group, is_local: impl Fn(&str) -> bool) -> bool {
    let local = group.members.iter().filter(|member| is_local(&member.name)).count();
    group.buckets != Some(0) && local > 0 && 2 * local >= group.members.len()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn is_kept(buckets: &Value, members: &[&str]) -> bool {
        let member = |name| json!({ "replica": 1, "name": name, "region": "", "mesh": "" });
        let members: Vec<Value> = members.iter().map(member).collect();
        let group = json!({ "id": 2, "name": "eu", "regions": [], "state": "active", "members": members, "buckets": buckets, "orphans": [] });
        would_lose_buckets(&from_value(group).unwrap(), |name| name == "here")
    }

    #[test]
    fn a_resource_stays_while_buckets_depend_on_its_members() {
        assert!(is_kept(&json!(1), &["here"]));
        assert!(is_kept(&Value::Null, &["here"]));
        assert!(is_kept(&json!(1), &["here", "there"]));
        assert!(!is_kept(&json!(0), &["here"]));
        assert!(!is_kept(&json!(1), &["here", "there", "there"]));
    }
}
