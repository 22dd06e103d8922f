//! `entangle ledger retention`

use api::storage::{RetentionChange, RetentionRequest};
use serde_json::json;

use super::every_group;
use super::storage::{archive, ask};
use crate::cli::LedgerRetentionArgs;
use crate::console::{Console, Report, columns, count};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run(
    args: &LedgerRetentionArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let seconds = args.keep.map(|keep| keep.as_secs());
    let change = (args.off || seconds.is_some()).then_some(RetentionRequest { retention: RetentionChange { seconds } });
    let remote = Remote::open(&args.remote, environment)?;
    let show = async |remote: &Remote| {
        let storage = match &change {
            Some(change) => remote.request(|api| api.set_ledger_retention(change)).await?,
            None => ask(remote, None).await?,
        };
        let state =
            storage.health.archive.as_ref().ok_or_else(|| Failure::failed("this node has no archive; upgrade it"))?;
        let rows = [
            ("archive", archive(state)),
            ("expired", format!("{} entries", count(state.expired_entries))),
            ("on this node", format!("{} entries", count(state.local_entries))),
        ];
        Ok(Report::done(json!(state), columns(console.style, &rows)))
    };
    Ok(every_group::run(&remote, remote.groups().await?, console, show).await?)
}
