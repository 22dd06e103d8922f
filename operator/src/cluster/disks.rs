//! The further volumes of a member, which hold its large bodies or its keys.
//!
//! The member's first claim owns their claims, so Kubernetes deletes them with it and the planner need not know them.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::site::Site;
use crate::crd::{Disks, Storage};
use crate::error::Error;
use crate::pods::{self, Mount, Template, variable};

const COMPONENT: &str = "disk";
const KEYS_SIZE_DEFAULT: &str = "1Gi";

/// Mounts the member's disks, and names them to the node.
pub fn mount(template: &mut Template<'_>, member: &str, disks: &Disks) {
    let paths: Vec<String> = (1..=disks.count).map(|number| format!("/var/lib/entangle-disks/{number}")).collect();
    for (number, path) in (1..).zip(&paths) {
        template.mounts.push(Mount::claim(&format!("disk-{number}"), &claim_name(member, number), path));
    }
    template.env.push(variable("ENTANGLE_DISKS", &paths.join(",")));
}

/// Creates the claims that the pod of a member needs. `claims` are the first claims of all members.
pub async fn create_claims(site: &Site<'_>, member: &str, claims: &[PersistentVolumeClaim]) -> Result<(), Error> {
    let owner = claims.iter().find(|claim| claim.name_any() == member);
    let Some(owner) = owner else { return Ok(()) };
    let cluster = site.cluster.name_any();
    let existing = site.namespace.list(&pods::selector(COMPONENT, &cluster)).await?;
    for manifest in missing_claims(&cluster, owner, &site.cluster.spec.storage, &existing)? {
        site.namespace.create::<PersistentVolumeClaim>(manifest).await?;
    }
    Ok(())
}

fn missing_claims(
    cluster: &str,
    owner: &PersistentVolumeClaim,
    storage: &Storage,
    existing: &[PersistentVolumeClaim],
) -> Result<Vec<Value>, Error> {
    let (mut wanted, mut missing) = (Vec::new(), Vec::new());
    if let Some(Disks { count, size, class_name }) = &storage.disks {
        wanted.extend(
            (1..=*count).map(|number| (claim_name(&owner.name_any(), number), size.as_str(), class_name.as_deref())),
        );
    }
    if let Some(name) = super::keys::claim_name(owner) {
        let keys = storage.keys.as_ref();
        let size = keys.and_then(|keys| keys.size.as_deref()).unwrap_or(KEYS_SIZE_DEFAULT);
        wanted.push((name, size, keys.and_then(|keys| keys.class_name.as_deref())));
    }
    for (name, size, class_name) in wanted {
        let Some(found) = existing.iter().find(|claim| claim.name_any() == name) else {
            let owner = json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "name": owner.name_any(), "uid": owner.uid() });
            missing.push(json!({
                "metadata": { "name": name, "labels": pods::labels(COMPONENT, cluster), "ownerReferences": [owner] },
                "spec": {
                    "accessModes": ["ReadWriteOnce"],
                    "storageClassName": class_name,
                    "resources": { "requests": { "storage": size } },
                },
            }));
            continue;
        };
        // A pod would wait forever for a claim that is about to go. A claim that was restored from a backup may have no owner.
        let is_orphan = found.owner_references().iter().any(|other| Some(&other.uid) != owner.metadata.uid.as_ref());
        if is_orphan || found.metadata.deletion_timestamp.is_some() {
            return Err(Error::ClaimDeleting(name));
        }
    }
    Ok(missing)
}

fn claim_name(member: &str, number: u32) -> String {
    format!("{member}-disk-{number}")
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_claims_are_created_and_those_of_an_earlier_owner_are_awaited() {
        let claim = |value| serde_json::from_value::<PersistentVolumeClaim>(value).unwrap();
        let owner = |uid| claim(json!({ "metadata": { "name": "store-1", "uid": uid } }));
        let missing = |uid, count, existing: &[_]| {
            let disks = Some(Disks { count, size: "4Ti".to_owned(), class_name: None });
            missing_claims("store", &owner(uid), &Storage { disks, ..Storage::default() }, existing)
        };
        let mut existing: Vec<_> = missing("a", 2, &[]).unwrap().into_iter().map(claim).collect();
        assert_eq!(existing[1].owner_references()[0].uid, "a");
        let third = missing("a", 3, &existing).unwrap();
        assert_eq!((third.len(), &third[0]["metadata"]["name"]), (1, &json!("store-1-disk-3")));
        assert!(matches!(missing("b", 2, &existing), Err(Error::ClaimDeleting(_))));
        existing[0].metadata.deletion_timestamp = serde_json::from_value(json!("1970-01-01T00:00:00Z")).unwrap();
        assert!(matches!(missing("a", 2, &existing), Err(Error::ClaimDeleting(_))));
    }
}
