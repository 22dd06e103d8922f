//! The controller of EntangleClusters: observe, plan one step, perform it, report.

mod backup;
mod deletion;
mod disks;
pub mod drain;
mod groups;
mod keys;
mod links;
mod manifests;
mod observe;
mod perform;
mod report;
mod settings;
pub mod site;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;

use crate::crd::{ClusterStatus, EntangleCluster};
use crate::error::Error;
use crate::finalizer::{FINALIZER, set_finalizer};
use crate::kubernetes::Context;
use crate::plan::{self, Step};
use crate::problems::{self, Problem};
use crate::{platform, pods, pool};
use site::Site;

/// The store sends no events, so a settled cluster is looked at this often.
const SETTLED_INTERVAL: Duration = Duration::from_secs(15);
const WAIT_INTERVAL: Duration = Duration::from_secs(2);

pub async fn reconcile(cluster: Arc<EntangleCluster>, context: Arc<Context>) -> Result<Action, Error> {
    // The cached resource may predate a change of the specification, or this controller's last status.
    let namespace = context.namespace(&*cluster);
    let Some(cluster) = namespace.get::<EntangleCluster>(&cluster.name_any()).await? else {
        return Ok(Action::await_change());
    };
    let mut refusal = None;
    if cluster.metadata.deletion_timestamp.is_none() {
        set_finalizer(&context, &cluster, cluster.spec.group.is_some()).await?;
    } else if !cluster.finalizers().iter().any(|name| name == FINALIZER) {
        return Ok(Action::await_change());
    } else if let Err(error) = deletion::check(&context, &cluster).await {
        // The members are managed as before, so that the group can be drained.
        refusal = Problem::of_error(&error);
    } else {
        return set_finalizer(&context, &cluster, false).await.map(|()| Action::await_change());
    }
    let before = cluster.status.clone().unwrap_or_default();
    let mut status = before.clone();
    let outcome = advance(&context, &cluster, &mut status).await;
    let mut pods: Vec<Pod> = namespace.list(&pods::selector("member", &cluster.name_any())).await?;
    if cluster.spec.backup.is_some() {
        pods.extend(namespace.list(&pods::selector("backup", &cluster.name_any())).await?);
    }
    let problem =
        refusal.or_else(|| outcome.as_ref().err().and_then(Problem::of_error)).or_else(|| Problem::of_pods(&pods));
    status.conditions.retain(|old| old.type_ != "Stalled");
    status.conditions.push(problems::stalled(&context, &cluster, &before.conditions, problem).await);
    if status != before {
        namespace.set_status::<EntangleCluster>(&cluster.name_any(), &status).await?;
    }
    Ok(Action::requeue(match outcome? {
        Step::Settled => SETTLED_INTERVAL,
        step if step.is_wait() => WAIT_INTERVAL,
        _ => Duration::from_millis(100),
    }))
}

async fn advance(context: &Context, cluster: &EntangleCluster, status: &mut ClusterStatus) -> Result<Step, Error> {
    Site::prepare(context, cluster).await?;
    let mut site = Site::open(context, cluster).await?;
    // This Service tells the IP families, which the first pod needs.
    site.platform.has_ipv6 = platform::has_ipv6(&site.namespace.apply::<Service>(manifests::s3_service(&site)).await?);
    let found = observe::observe(&site).await?;
    let planned = plan::next(&found.seen);
    let outcome = perform::run(&site, &found, planned).await;
    let step = outcome.as_ref().map_or(planned, |step| *step);
    report::update(&site, &found, step, status).await?;
    let is_idle = step == Step::Settled || step.is_wait();
    if outcome.is_ok() && !is_idle {
        let (reason, note) = perform::describe(&site, step);
        context.event(cluster, EventType::Normal, reason, &note).await;
        // The next step follows at once, and should not wait for the configuration.
        return outcome;
    }
    let configured = if found.members.is_ok() { configure(&site).await } else { Ok(()) };
    outcome.and_then(|step| configured.map(|()| step))
}

/// Applies what needs only a store that responds. Writes nothing where nothing differs.
async fn configure(site: &Site<'_>) -> Result<(), Error> {
    perform::create_access(site).await?;
    pool::revoke_unused_tokens(site).await?;
    backup::apply(site).await?;
    settings::apply(site).await?;
    // Last, because a location waits for its groups, and those wait for the invitations.
    groups::apply_locations(site).await
}
