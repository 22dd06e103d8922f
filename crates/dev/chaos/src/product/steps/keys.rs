//! Access keys and the cluster's keys.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;

use anyhow::Result;

use super::history::FORKS_MAX;
use super::operate::{conclude, insist, operate};
use crate::product::deployment::cli::texts;
use crate::product::deployment::s3::get;
use crate::product::model::access::GRANTS;
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

/// Adds a limited key, with its grant for every bucket that a run can have.
pub(super) fn add(run: &mut Run, actor: &str) -> Result<()> {
    let (secret, mut line) = (new_secret(run)?, format!("keys add {actor} --secret-file ../secret"));
    for (_, level, prefix) in GRANTS.iter().filter(|grant| grant.0 == actor) {
        let forks = (0..FORKS_MAX).map(|number| format!("fork{number}"));
        let buckets = forks.chain(["main", "side", "moved"].map(str::to_owned));
        line.extend(buckets.map(|bucket| format!(" --allow {level}:s3://{bucket}/{prefix}")));
    }
    run.live.require(&line)?;
    run.live.clients.set_secret(actor, &secret);
    Ok(())
}

/// Revokes the credentials of an actor, which keeps using them. The actor that was revoked before gets new ones.
pub(super) fn revoke(run: &mut Run, step: &Step) -> Result<()> {
    for actor in std::mem::take(&mut run.model.revoked) {
        if texts(&run.live.document("keys")?["keys"], "access_key").iter().any(|key| key == actor) {
            run.live.require(&format!("keys enable {actor}"))?;
        }
        add(run, actor)?;
        run.memory.writes.retain(|sent| sent.actor != actor);
    }
    new_secret(run)?;
    let (actor, how) = (step.get("who"), step.get("how"));
    let flags = if how == "rotate" { "--grace 0s --secret-file ../secret" } else { "" };
    let ran = operate(run, step, &format!("keys {how} {actor} {flags}"))?;
    let is_refused = run.live.send(actor, &get("main").query("prefix", "doc/"))?.status == 403;
    conclude(run, step, &ran, Verdict::Accept, is_refused);
    run.model.revoked.insert(actor);
    Ok(())
}

pub(super) fn rotate(run: &mut Run, step: &Step) -> Result<()> {
    // A rotation ends the gateway's token.
    let (had_gateway, member) = (run.live.gateway.take().is_some(), run.live.any_member());
    let paths = run.live.members.iter().map(|member| member.node.keys().join("mesh.key"));
    let mut kept: Vec<_> = paths.filter_map(|path| Some((fs::read(&path).ok()?, path))).collect();
    insist(run, step, member, "cluster rotate-keys", |_, ran| Ok(ran.is_ok()))?;
    kept.retain(|(before, path)| fs::read(path).is_ok_and(|now| now == *before));
    let kept: Vec<_> = kept.into_iter().map(|(_, path)| path).collect();
    run.note("", Check::Access.that(kept.is_empty(), "a rotation keeps a mesh key", kept));
    if had_gateway { run.live.start_gateway() } else { Ok(()) }
}

/// Writes a file in the run's directory that only its owner can read.
pub(super) fn write_private(run: &Run, name: &str, text: &str) -> Result<()> {
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(run.directory.join(name))?;
    Ok(file.write_all(text.as_bytes())?)
}

fn new_secret(run: &mut Run) -> Result<String> {
    let secret = format!("limited-secret-{}", run.model.serial());
    write_private(run, "secret", &secret)?;
    Ok(secret)
}
