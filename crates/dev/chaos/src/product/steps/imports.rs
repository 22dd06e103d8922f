//! Imports from two other stores, each a single node. The buckets of source 1 have versioning.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use super::operate::operate;
use super::{buckets, objects};
use crate::product::audit;
use crate::product::deployment::s3::{Headers as _, content, delete, get, put};
use crate::product::model::access::ADMIN;
use crate::product::model::bucket::{Policy, Versioning};
use crate::product::model::object::{Encryption, Origin};
use crate::product::model::sites::Site;
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

/// Changes one key and the policy in a source, and imports the bucket.
pub(super) fn import(run: &mut Run, step: &Step) -> Result<()> {
    audit::await_rollbacks(run)?;
    let is_new = step.get("bucket") == "moved" && !run.model.buckets.contains_key("moved");
    if is_new {
        run.model.create("moved");
    }
    let (name, number) = (run.bucket(step.get("bucket")), step.number("source"));
    let outage = run.live.outage();
    let (endpoint, theirs) = change_source(run, step)?;
    // The source may have needed the key service.
    outage.map_or(Ok(()), |outage| run.live.begin_outage(outage))?;
    let flag = if step.has("delete") { "--delete" } else { "" };
    let ran = operate(run, step, &format!("import {endpoint} --bucket {name} {flag}"))?;
    Verdict::surely_if(is_new && !ran.is_retry).check("import", ran.is_ok(), &ran)?;

    let (listing, bucket) = (run.live.versions(&name, "")?, run.model.bucket(&name));
    let was_public = bucket.settings.policy.is_public;
    bucket.versioning = run.live.versioning(&name)?;
    if bucket.settings.policy == Policy::default() {
        bucket.settings.policy.is_public = run.live.send(ADMIN, &get(&name).query("policy", ""))?.is_ok();
    }
    let mut checks = Vec::new();
    for key in bucket.objects.keys().chain(listing.keys()).cloned().collect::<BTreeSet<_>>() {
        let offered = run.memory.offered.entry((number, key.clone())).or_default();
        if let Some(copy) = &mut bucket.copy {
            copy.selected.extend(offered.iter().map(|size| (key.clone(), *size)));
        }
        checks.push(bucket.object(&key).import(number, offered, listing.get(&key).map_or(&[], Vec::as_slice)));
    }
    for version in bucket.objects.values_mut().flat_map(|object| &mut object.versions) {
        let had_kms = version.size.is_some_and(|size| run.memory.offered_with_kms.contains(&size));
        if had_kms && version.origin == Origin::Imported(number) {
            version.encryption = Encryption::Kms;
        }
    }
    let is_public = bucket.settings.policy.is_public;
    let has_others =
        bucket.all_versions().any(|version| version.size.is_some() && version.origin != Origin::Imported(number));
    checks.push(Check::Access.that(was_public || !is_public || !has_others, "an import publishes other objects", &ran));
    if ran.is_ok() {
        let ours = audit::sizes(&bucket.point(""));
        let is_complete = theirs.iter().all(|(key, size)| ours.get(key) == Some(size));
        checks.push(Check::Outcome.that(is_complete, "an import succeeds without its objects", (theirs, ours)));
        checks.push(Check::Outcome.that(
            is_public == step.has("public"),
            "an import succeeds with other readers",
            &ran,
        ));
    }
    for checked in checks {
        run.note(&name, checked);
    }
    Ok(())
}

/// Returns the source's endpoint and current objects.
fn change_source(run: &mut Run, step: &Step) -> Result<(String, BTreeMap<String, u64>)> {
    let ((name, key), number, size) = (run.target(step), step.number("source"), objects::new_size(run, step));
    let source = match run.memory.sources.entry(number) {
        Entry::Occupied(source) => source.into_mut(),
        Entry::Vacant(vacant) => {
            let source = vacant.insert(run.live.beside(&format!("source{number}"))?);
            source.bootstrap(Site::DEFAULT)?;
            source
        }
    };
    if !source.exists(&name)? {
        source.must(&put(&name, ""))?;
    }
    if number == 1 {
        source.must(&buckets::versioning(&name, Versioning::Enabled))?;
    }
    // An erasure does not reach the source, so the operator removes the key there.
    for retired in source.versions(&name, "")?.keys().filter(|key| !run.model.buckets[&name].keys.contains(key)) {
        source.purge(&name, retired)?;
    }
    let path = format!("{name}/{key}");
    if step.has("kms") {
        source.register_object_key()?;
        run.memory.offered_with_kms.insert(size);
    }
    let write = put(&path, content(size)).encrypted(objects::encryption_of(step).unwrap_or_default());
    source.must(&if step.get("change") == "put" { write } else { delete(&path) })?;
    source.must(&buckets::policy(&name, Policy { is_public: step.has("public"), ..Policy::default() }))?;
    run.memory.offered.entry((number, key)).or_default().push(size);
    Ok((source.members[0].node.endpoint(), source.objects(&name)?))
}
