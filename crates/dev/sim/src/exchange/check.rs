//! What must hold after every step, and at the end of a run.

use catalog::rows::BucketRow;
use catalog::{groups, history, query};
use types::GroupId;
use types::attributes::DocumentKind;

use super::clients::{ACCESS_KEYS, BUCKETS, Clients, OBJECTS, Revocation, Right};
use super::site::{Site, Sites, read};

pub(super) const CHANGED: &str = "is not as its last write has left it";
pub(super) const EARLY_EVENT: &str = "has overtaken an earlier event";
pub(super) const ERASED: &str = "was erased, and is back";
pub(super) const FOREIGN: &str = "lists a key of another group";
pub(super) const MISSING: &str = "lacks keys, although it was not restored";
pub(super) const NO_BODY: &str = "has lost a body";
pub(super) const OUT_OF_ORDER: &str = "is ordered before an earlier write";
pub(super) const REVOKED: &str = "ignores an acknowledged revocation";
pub(super) const TWO_OWNERS: &str = "has two owners";
pub(super) const DELETED: &str = "serves a deleted bucket";
pub(super) const OLD_OBJECT: &str = "shows an object of an earlier bucket";
pub(super) const UNEXPECTED_ORPHAN: &str = "holds objects of a deleted bucket, although nothing was restored";
pub(super) const SNAPSHOTS: &str = "has forgotten its snapshots";
pub(super) const WENT_BACK: &str = "holds an older row than before";
pub(super) const LOST_BUCKET: &str = "no longer serves a bucket that nobody has deleted";
pub(super) const REVIVED: &str = "has kept a bucket that its groups had deleted";
pub(super) const UNAWAITED: &str = "has continued without a group that another had named";
pub(super) const UNDONE: &str = "has undone a client's change";
pub(super) const WITHDRAWN_RULE: &str = "has a lifecycle rule that was withdrawn";
pub(super) const FORGOTTEN_SECRET: &str = "would store a revoked secret again";

pub(super) type Checked = Result<(), String>;

/// Checks all groups that clients can reach.
pub(super) fn safety(sites: &Sites, clients: &Clients, has_restored: bool) -> Checked {
    for site in sites.current().into_iter().filter(|site| !site.is_recovering()) {
        let buckets = site.buckets();
        let fail = |what: String| format!("group {} {what}", site.group);
        clients.told.acknowledged.iter().try_for_each(|ended| revocation(site, &buckets, ended)).map_err(fail)?;
        buckets.iter().try_for_each(|(name, row)| bucket(sites, site, clients, (name, row))).map_err(fail)?;
        if let Some(orphan) = read(groups::orphans(&site.state)).first().filter(|_| !has_restored) {
            return Err(fail(format!("{UNEXPECTED_ORPHAN}: {orphan}")));
        }
    }
    for name in BUCKETS {
        for (key, owners) in owners(sites, name) {
            if owners.len() > 1 {
                return Err(format!("{name}/{key} {TWO_OWNERS}: {owners:?}"));
            }
        }
    }
    Ok(())
}

/// Checks a cluster whose faults are repaired, and whose exchange has ended.
pub(super) fn convergence(sites: &Sites, clients: &Clients) -> Checked {
    if clients.told.is_waiting() {
        return Err("a client still waits for its response".to_owned());
    }
    let root = sites.root();
    if root.is_recovering() {
        return Err("the root still waits for a group".to_owned());
    }
    for site in sites.current().into_iter().filter(|site| site.group != GroupId::ROOT) {
        if site.standing().is_stale || root.group_row(site.group).outbox.pending() > 0 {
            return Err(format!("group {} has not caught up", site.group));
        }
        let key = |site: &Site, id| read(query::access_key(&site.state, id));
        if let Some(id) = ACCESS_KEYS.into_iter().find(|id| key(site, id) != key(root, id)) {
            return Err(format!("group {} differs from the root in the key {id}", site.group));
        }
        let holds =
            |name: &&str| root.bucket(name).is_some_and(|row| row.route().is_some_and(|route| route.has(site.group)));
        for name in BUCKETS {
            if site.bucket(name).is_some() != holds(&name) || (holds(&name) && policy(site, name) != policy(root, name))
            {
                return Err(format!("group {} differs from the root in the bucket {name}", site.group));
            }
        }
    }
    for (name, _) in root.buckets() {
        if let Some((key, _)) = owners(sites, &name).find(|(_, owners)| owners.is_empty()) {
            return Err(format!("{name}/{key} has no owner"));
        }
    }
    Ok(())
}

/// No group that could execute a request has a version of a right from before its revocation.
pub(super) fn revocation(site: &Site, buckets: &[(String, BucketRow)], ended: &Revocation) -> Checked {
    let version = match ended.right {
        Right::Key(id) => {
            let is_stale = read(groups::standing(&site.state)).is_some_and(|standing| standing.is_stale);
            let serves = !is_stale || buckets.iter().any(|(_, row)| row.admits(None).is_ok());
            read(query::access_key(&site.state, id)).filter(|_| serves).map(|row| serial(row.description.as_bytes()))
        }
        Right::Policy(name, created) => {
            let serves =
                buckets.iter().any(|(own, row)| own == name && row.created == created && row.admits(None).is_ok());
            serves.then(|| policy(site, name))
        }
    };
    match version.filter(|version| *version < ended.serial) {
        Some(version) => Err(format!("{REVOKED}: it has version {version} after {ended:?}")),
        None => Ok(()),
    }
}

fn bucket(sites: &Sites, site: &Site, clients: &Clients, (name, row): (&str, &BucketRow)) -> Checked {
    // The snapshots of an earlier bucket are among the hidden rows of a restored root.
    let hides = row.gate().is_some_and(|gate| gate.hides);
    if !read(history::snapshots(&site.state, name)).is_empty() && row.history.is_none() && !hides {
        return Err(format!("{SNAPSHOTS} of {name}"));
    }
    if row.admits(None).is_err() {
        return Ok(());
    }
    if !site.follows_lost_root && sites.root().bucket(name).is_none_or(|known| known.created != row.created) {
        return Err(format!("{DELETED}: {name}"));
    }
    for key in OBJECTS {
        // Only the writes of objects are recorded.
        let object = read(query::stored_object(&site.state, name, key, None)).filter(|object| !object.marker);
        if object.is_some_and(|object| clients.written.get(&object.order) != Some(&row.created)) {
            return Err(format!("{OLD_OBJECT}: {name}/{key}"));
        }
    }
    Ok(())
}

/// Each key of a bucket, and the groups that would serve it.
fn owners(sites: &Sites, name: &str) -> impl Iterator<Item = (&'static str, Vec<GroupId>)> + use<> {
    let present = sites.current().into_iter().filter(|site| !site.follows_lost_root && !site.is_recovering());
    let rows: Vec<(GroupId, BucketRow)> = present.filter_map(|site| Some((site.group, site.bucket(name)?))).collect();
    OBJECTS.into_iter().map(move |key| {
        (key, rows.iter().filter(|(_, row)| row.admits(Some(key)).is_ok()).map(|(group, _)| *group).collect())
    })
}

/// The serial number in a bucket's policy, or 0.
fn policy(site: &Site, bucket: &str) -> u64 {
    read(query::document(&site.state, bucket, DocumentKind::Policy)).map_or(0, |row| serial(&row.document.0))
}

fn serial(text: &[u8]) -> u64 {
    String::from_utf8_lossy(text).parse().expect("clients write serial numbers")
}
