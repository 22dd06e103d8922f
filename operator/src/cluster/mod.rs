//! The controller of EntangleClusters: observe, plan one step, perform it, report.

mod backup;
mod manifests;
mod observe;
mod perform;
mod settings;
pub mod site;

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;

use crate::crd::{ClusterStatus, EntangleCluster};
use crate::error::Error;
use crate::kubernetes::{Context, condition};
use crate::plan::{self, FLOOR, Step};
use crate::{pods, pool};
use observe::Observation;
use site::Site;

/// The store and the Kubernetes nodes send no events, so a settled cluster is looked at this often.
const SETTLED_INTERVAL: Duration = Duration::from_secs(15);
const WAIT_INTERVAL: Duration = Duration::from_secs(2);

pub async fn reconcile(cluster: Arc<EntangleCluster>, context: Arc<Context>) -> Result<Action, Error> {
    // The cached resource may predate a change of the specification, or this controller's last status.
    let namespace = context.namespace(&*cluster);
    let Some(cluster) = namespace.get::<EntangleCluster>(&cluster.name_any()).await? else {
        return Ok(Action::await_change());
    };
    if cluster.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let before = cluster.status.clone().unwrap_or_default();
    let mut status = before.clone();
    let outcome = advance(&context, &cluster, &mut status).await;
    let message = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
    if outcome.is_err() && !before.conditions.iter().any(|old| old.type_ == "Stalled" && old.message == message) {
        context.event(&cluster, EventType::Warning, "StepFailed", &message).await;
    }
    let reason = if outcome.is_err() { "StepFailed" } else { "NoFailure" };
    status.conditions.retain(|old| old.type_ != "Stalled");
    status.conditions.push(condition(&cluster, &before.conditions, "Stalled", outcome.is_err(), (reason, &message)));
    if status != before {
        namespace.set_status::<EntangleCluster>(&cluster.name_any(), &status).await?;
    }
    Ok(Action::requeue(match outcome? {
        Step::Settled => SETTLED_INTERVAL,
        Step::WaitForStore | Step::WaitFor(_) | Step::WaitForPermit(_) => WAIT_INTERVAL,
        _ => Duration::from_millis(100),
    }))
}

async fn advance(context: &Context, cluster: &EntangleCluster, status: &mut ClusterStatus) -> Result<Step, Error> {
    Site::prepare(context, cluster).await?;
    let site = Site::open(context, cluster).await?;
    let found = observe::observe(&site).await?;
    let planned = plan::next(&found.seen);
    let outcome = perform::run(&site, &found, planned).await;
    let step = outcome.as_ref().map_or(planned, |step| *step);
    report(&site, &found, step, status);
    if let Some((is_healthy, reason, message)) = backup::health(&site).await? {
        let before = cluster.status.as_ref().map_or(&[][..], |status| &status.conditions);
        status.conditions.push(condition(cluster, before, "BackupSucceeded", is_healthy, (reason, &message)));
    }
    let is_idle = matches!(step, Step::Settled | Step::WaitForStore | Step::WaitFor(_) | Step::WaitForPermit(_));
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
    settings::apply(site).await
}

fn report(site: &Site<'_>, found: &Observation, step: Step, status: &mut ClusterStatus) {
    let before = std::mem::take(&mut status.conditions);
    let mut set = |type_, holds, reason, message: &str| {
        status.conditions.push(condition(site.cluster, &before, type_, holds, (reason, message)));
    };
    match &found.members {
        Ok(_) => set("Available", true, "Quorum", "The store accepts reads and writes"),
        Err(error) => set("Available", false, "NoResponse", &error.to_string()),
    }
    let (reason, message) = perform::describe(site, step);
    set("Progressing", step != Step::Settled, reason, &message);
    match found.seen.store.as_ref().map(|store| plan::target(&found.seen, store)) {
        Some(target) if target > found.seen.desired => {
            let message = format!(
                "Keeping {target} members here: with fewer than {FLOOR} in all, the store tolerates no failure"
            );
            set("ScalingLimited", true, "QuorumFloor", &message);
        }
        _ => set("ScalingLimited", false, "WithinLimits", ""),
    }
    status.ready_members = found.pods.iter().filter(|pod| pods::is_ready(pod)).count() as u32;
    if let Ok(members) = &found.members {
        (status.members, status.faults, status.cluster_version) =
            (members.members.len() as u32, members.faults, members.logic);
    }
}
