//! Carries out the planner's steps, and keeps the objects that need no planning.

use std::num::NonZeroU16;
use std::time::Duration;

use api::cluster::{AssignRole, Maintenance, MemberChange, MemberRole, TokenRequest, TokenRole};
use api::identity::{NewKey, NewRights};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::groups;
use super::manifests::{self, ARBITER_MARK, PERMIT_MARK};
use super::observe::Observation;
use super::site::{ACCESS_KEY, SECRET_KEY, SHORT, Site, data_owners};
use crate::error::Error;
use crate::kubernetes::Kind;
use crate::plan::{self, Claim, Serial, Step};

/// Time that one attempt at a membership change may take. The next attempt resumes the snapshot transfer.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Long enough for a pod to wait for a Kubernetes node or a volume.
pub const TICKET_DAYS: Option<NonZeroU16> = NonZeroU16::new(30);

/// Keeps the Services and performs a step. Returns the step to report.
pub async fn run(site: &Site<'_>, found: &Observation, step: Step) -> Result<Step, Error> {
    apply_services(site, found, step).await?;
    match perform(site, found, step).await {
        // A member in another region runs an older image or is down. Nothing is left to do here until that changes.
        Err(error) if step == Step::Upgrade && error.is_refusal("MembersNotChanged") => Ok(Step::Settled),
        outcome => outcome.map(|()| step),
    }
}

async fn perform(site: &Site<'_>, found: &Observation, step: Step) -> Result<(), Error> {
    let name = |serial| site.member(serial);
    match step {
        Step::CreateClaim(serial) => {
            site.namespace.create::<PersistentVolumeClaim>(manifests::claim(site, &name(serial))).await.map(drop)
        }
        Step::CreateFirstTicket(serial) => create_secret(site, &name(serial), first_ticket(site).await?).await,
        Step::CreateTicket(serial) => {
            let address = Some(site.mesh_service());
            let request = TokenRequest { role: TokenRole::Node, days: TICKET_DAYS, address, group: None };
            let token = site.connect_any(None, SHORT).await?.api().issue_token(&request).await?;
            create_secret(site, &name(serial), json!({ "ENTANGLE_JOIN": token.token })).await
        }
        Step::CreatePod(serial) => {
            super::disks::create_claims(site, &name(serial), &found.claims).await?;
            site.namespace.create::<Pod>(manifests::pod(site, &name(serial), &found.claims)).await.map(drop)
        }
        Step::MarkInitialised => site.mark_initialised().await,
        Step::Add(new) => change(site, None, MemberChange::Add(name(new))).await,
        Step::AddArbiter(new) => assign(site, AssignRole::to_new(name(new), MemberRole::Arbiter)).await,
        Step::SetRole(serial, role) => assign(site, AssignRole::to_member(name(serial), role)).await,
        Step::RecordRole(serial, role) => set_mark(site, serial, ARBITER_MARK, role == MemberRole::Arbiter).await,
        Step::Replace { old, new } => change(site, Some(old), MemberChange::Replace(name(old), name(new))).await,
        // The permit may be old. Asking for it again makes the store check the other members, in all regions.
        Step::Remove(old) => {
            maintain(site, Maintenance::Begin(name(old))).await?;
            change(site, Some(old), MemberChange::Remove(name(old))).await
        }
        Step::Restart(serial) => {
            let confirmed = maintain(site, Maintenance::Begin(name(serial))).await;
            if confirmed.as_ref().is_err_and(|error| error.is_refusal("OperationRefused")) {
                // The operator of the failed member may need the permit to repair it.
                maintain(site, Maintenance::End(name(serial))).await?;
            }
            confirmed?;
            delete(site, &found.pods, serial).await
        }
        Step::Mark(serial) => set_mark(site, serial, PERMIT_MARK, true).await,
        Step::Unmark(serial) => set_mark(site, serial, PERMIT_MARK, false).await,
        Step::Upgrade => change(site, None, MemberChange::Upgrade(true)).await,
        Step::TakePermit(serial) => maintain(site, Maintenance::Begin(name(serial))).await,
        Step::ReturnPermit(serial) => maintain(site, Maintenance::End(name(serial))).await,
        Step::DeleteTicket(serial) => delete(site, &found.tickets, serial).await,
        Step::DeletePod(serial) => delete(site, &found.pods, serial).await,
        Step::DeleteClaim(serial) => {
            site.namespace.withdraw::<Service>(&name(serial)).await?;
            delete(site, &found.claims, serial).await
        }
        Step::WaitForStore | Step::WaitFor(_) | Step::WaitForLinks | Step::WaitForPermit(_) | Step::Settled => Ok(()),
    }
}

/// The reason and the message of a step, for conditions and events.
pub fn describe(site: &Site<'_>, step: Step) -> (&'static str, String) {
    let name = |serial| site.member(serial);
    match step {
        Step::CreateClaim(serial) => ("Creating", format!("Create the volume claim {}", name(serial))),
        Step::CreateFirstTicket(serial) | Step::CreateTicket(serial) => {
            ("Creating", format!("Create the ticket of {}", name(serial)))
        }
        Step::CreatePod(serial) => ("Creating", format!("Create the pod {}", name(serial))),
        Step::MarkInitialised => ("Creating", "Record that the store exists".to_owned()),
        Step::Add(serial) => ("Growing", format!("Add {} as a member", name(serial))),
        Step::AddArbiter(serial) => ("Growing", format!("Add {} as an arbiter", name(serial))),
        Step::SetRole(serial, MemberRole::Arbiter) => ("ChangingRole", format!("Make {} an arbiter", name(serial))),
        Step::SetRole(serial, _) => ("ChangingRole", format!("Make {} a full member", name(serial))),
        Step::RecordRole(serial, _) => {
            ("ChangingRole", format!("Record the role on the volume claim {}", name(serial)))
        }
        Step::Replace { old, new } => ("Replacing", format!("Replace {} with {}", name(old), name(new))),
        Step::Remove(serial) => ("Shrinking", format!("Remove the member {}", name(serial))),
        Step::Mark(serial) => ("Maintenance", format!("Mark the volume claim {} for maintenance", name(serial))),
        Step::Unmark(serial) => ("Maintenance", format!("Remove the maintenance mark of {}", name(serial))),
        Step::TakePermit(serial) => ("Maintenance", format!("Take the maintenance permit for {}", name(serial))),
        Step::ReturnPermit(serial) => ("Maintenance", format!("Return the maintenance permit of {}", name(serial))),
        Step::DeleteTicket(serial) => ("CleaningUp", format!("Delete the used ticket of {}", name(serial))),
        Step::DeletePod(serial) | Step::Restart(serial) => ("Stopping", format!("Delete the pod {}", name(serial))),
        Step::DeleteClaim(serial) => {
            ("CleaningUp", format!("Delete the volume claim of the former node {}", name(serial)))
        }
        Step::Upgrade => ("Upgrading", "Raise the cluster version".to_owned()),
        Step::WaitForStore => ("Waiting", "Wait for a local member that has a quorum".to_owned()),
        Step::WaitFor(serial) => {
            ("Waiting", format!("Wait for the pod {0}; if this lasts, run kubectl describe pod {0}", name(serial)))
        }
        Step::WaitForLinks => ("Waiting", "Wait for members and gateways to reconnect".to_owned()),
        Step::WaitForPermit(serial) => {
            ("Waiting", format!("Wait for an administrator to run entangle cluster maintenance end {}", name(serial)))
        }
        Step::Settled => ("Settled", "The members match the specification".to_owned()),
    }
}

async fn apply_services(site: &Site<'_>, found: &Observation, step: Step) -> Result<(), Error> {
    site.namespace.apply::<Service>(manifests::headless_service(site)).await?;
    let wanted: Vec<Serial> = found
        .seen
        .members
        .iter()
        .filter(|(_, found)| found.claim == Claim::Present)
        .map(|(serial, _)| *serial)
        .collect();
    let min_available = wanted.len().saturating_sub(usize::from(plan::allows_eviction(&found.seen, step)));
    site.namespace.apply::<PodDisruptionBudget>(manifests::disruption_budget(site, min_available)).await?;
    if let Some(expose) = &site.cluster.spec.expose {
        for serial in wanted {
            site.namespace.apply::<Service>(manifests::mesh_load_balancer(site, &site.member(serial), expose)).await?;
        }
    }
    Ok(())
}

/// Creates the users' credentials and the invitations. Each has an access key of its own, so that it can be removed alone.
pub async fn create_access(site: &Site<'_>) -> Result<(), Error> {
    let (cluster, namespace) = (site.cluster.name_any(), &site.namespace);
    let name = format!("{cluster}-credentials");
    if namespace.get::<Secret>(&name).await?.is_none() {
        let mut data = new_key(site, &name).await?;
        data["AWS_ENDPOINT_URL"] = json!(site.endpoint());
        data["AWS_REGION"] = json!(site.cluster.spec.region);
        let metadata = json!({ "name": name, "ownerReferences": data_owners(site.cluster) });
        namespace.create::<Secret>(json!({ "metadata": metadata, "stringData": data })).await?;
    }
    for name in site.cluster.spec.invitations.iter().map(|guest| format!("{cluster}-invite-{guest}")) {
        if namespace.get::<Secret>(&name).await?.is_none() {
            let request = TokenRequest { role: TokenRole::Member, ..TokenRequest::default() };
            let token = site.connect_any(None, SHORT).await?.api().issue_token(&request).await?;
            let mut data = new_key(site, &name).await?;
            data["token"] = json!(token.token);
            groups::complete_invitation(site, &mut data).await?;
            create_secret(site, &name, data).await?;
        }
    }
    Ok(())
}

async fn new_key(site: &Site<'_>, secret: &str) -> Result<Value, Error> {
    let description = format!("Secret {}/{secret} in {}", site.namespace.name, site.cluster.spec.region);
    let rights = Some(NewRights { admin: true, ..NewRights::default() });
    let request = NewKey { description, rights, ..NewKey::default() };
    let added = site.connect_any(None, SHORT).await?.api().add_key(&request).await?;
    Ok(json!({ ACCESS_KEY: added.key.summary.access_key, SECRET_KEY: added.secret_key }))
}

async fn first_ticket(site: &Site<'_>) -> Result<Value, Error> {
    Ok(match &site.cluster.spec.join {
        Some(join) => {
            let invitation = site.namespace.secret(&join.name).await?;
            let token = groups::first_token(site, &invitation).await?;
            json!({ "ENTANGLE_JOIN": token })
        }
        None => json!({
            "ENTANGLE_BOOTSTRAP": "true",
            "ENTANGLE_ACCESS_KEY": site.credentials.access_key(),
            "ENTANGLE_SECRET_KEY": site.credentials.secret_key(),
        }),
    })
}

async fn create_secret(site: &Site<'_>, name: &str, data: Value) -> Result<(), Error> {
    site.namespace
        .create::<Secret>(json!({ "metadata": manifests::metadata(site, name), "stringData": data }))
        .await
        .map(drop)
}

async fn change(site: &Site<'_>, leaving: Option<Serial>, change: MemberChange) -> Result<(), Error> {
    site.connect_any(leaving, CHANGE_TIMEOUT).await?.api().change_members(&change.into()).await?;
    Ok(())
}

async fn assign(site: &Site<'_>, request: AssignRole) -> Result<(), Error> {
    site.connect_any(None, CHANGE_TIMEOUT).await?.api().assign_role(&request).await?;
    Ok(())
}

async fn maintain(site: &Site<'_>, request: Maintenance) -> Result<(), Error> {
    site.connect_any(None, SHORT).await?.api().maintain(&request).await?;
    Ok(())
}

async fn set_mark(site: &Site<'_>, serial: Serial, mark: &str, is_set: bool) -> Result<(), Error> {
    let patch = json!({ "metadata": { "annotations": { mark: is_set.then_some("true") } } });
    site.namespace.merge::<PersistentVolumeClaim>(&site.member(serial), patch).await
}

async fn delete<K: Kind>(site: &Site<'_>, objects: &[K], serial: Serial) -> Result<(), Error> {
    match objects.iter().find(|object| object.name_any() == site.member(serial)) {
        Some(object) => site.namespace.delete(object).await,
        None => Ok(()),
    }
}
