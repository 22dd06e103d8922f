//! `entangle ledger rebuild`

use serde_json::json;

use crate::cli::LedgerRebuildArgs;
use crate::console::Report;
use crate::exit::Failure;

pub(super) async fn run(args: LedgerRebuildArgs) -> anyhow::Result<Report> {
    let json = json!({ "data": args.data.display().to_string() });
    let rebuilt = tokio::task::spawn_blocking(move || node::stopped::rebuild_ledger(&args.data)).await?;
    rebuilt.map_err(|error| Failure::failed(error.to_string()))?;
    let text = "Rebuilt the ledger's files. Start the node, and take the missing entries from a backup:\n\n  entangle scrub \
                --from URL --key-file FILE\n\nThen record those that no backup has as a gap:\n\n  entangle scrub --accept-loss";
    Ok(Report::done(json, text.to_owned()))
}
