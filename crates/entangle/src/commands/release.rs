//! `entangle cluster release`

use super::every_group;
use crate::cli::ClusterNodesArgs;
use crate::console::{Console, Report};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

/// What `restore` and `status` say about a quarantined copy.
pub(super) const QUARANTINED: &str = "This restored copy is quarantined: it expires nothing, sends no events, asks no witness, and writes to no vault or repository of its source.\n\
    If it replaces the source for good, run `entangle cluster release`.";

pub(super) async fn run(
    args: &ClusterNodesArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let remote = Remote::open(&args.remote, environment)?;
    let mut groups = remote.groups().await?;
    // A node without a mesh endpoint reaches no other group, and its copy has no other.
    if remote.request(|api| api.status()).await?.mesh.is_none() {
        groups.truncate(1);
    }
    Ok(every_group::run(&remote, groups, console, release).await?)
}

async fn release(remote: &Remote) -> Result<Report, Failure> {
    let done = remote.request(|api| api.release()).await?;
    let text = match (done.released, done.needs_restart) {
        (false, _) => "Not quarantined; nothing was changed.",
        (true, false) => "Released. Events are sent, and bodies move to new folders in the vaults.",
        (true, true) => "Released. Restart the node, so that it opens its mesh port.",
    };
    Ok(Report::done(done.into_json(), text))
}
