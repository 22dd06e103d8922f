//! `entangle ledger retention`

use api::ledger::Gap;
use api::storage::{RetentionChange, RetentionRequest};
use serde_json::json;

use super::every_group;
use super::storage::archive;
use crate::cli::LedgerRetentionArgs;
use crate::console::{Console, Report, columns, count};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

pub(super) async fn run(
    args: &LedgerRetentionArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let seconds = args.keep.map(|keep| keep.as_secs());
    let change = (args.off || seconds.is_some()).then_some(RetentionRequest { retention: RetentionChange { seconds } });
    let remote = Remote::open(&args.remote, environment)?;
    let show = async |remote: &Remote| {
        if let Some(change) = &change {
            if let Some(seconds) = seconds.filter(|_| !args.yes && console.can_ask()) {
                confirm(remote, seconds, console).await?;
            }
            remote.request(|api| api.set_ledger_retention(change)).await?;
        }
        let storage = remote.request(|api| api.ledger_storage()).await?;
        let state = storage
            .response
            .health
            .archive
            .as_ref()
            .ok_or_else(|| Failure::failed("this node has no archive; upgrade it"))?;
        let mut rows = vec![
            ("archive", archive(state)),
            ("expired", format!("{} entries", count(state.expired_entries))),
            ("on this node", format!("{} entries", count(state.local_entries))),
        ];
        rows.extend((!storage.gaps.is_empty()).then(|| ("lost", describe_gaps(&storage.gaps))));
        let (mut text, mut json) = (columns(console.style, &rows), json!(state));
        if let Some(former) = storage.former_retention {
            let undo =
                former.seconds.map_or("--off".to_owned(), |seconds| format!("--duration {}", when::argument(seconds)));
            text.push_str(&format!(
                "\nFrom {}, details are kept {} instead of {}.\nUntil then, `entangle ledger retention {undo}` cancels that.",
                when::format(former.until_ms),
                in_words(state.retention_seconds),
                in_words(former.seconds),
            ));
        }
        json["gaps"] = json!(storage.gaps);
        json["former_retention"] = json!(storage.former_retention);
        Ok(Report::done(json, text))
    };
    Ok(every_group::run(&remote, remote.groups().await?, console, show).await?)
}

/// Such as "entries 0 to 255, 512 to 767".
pub(super) fn describe_gaps(gaps: &[Gap]) -> String {
    let gaps: Vec<String> = gaps.iter().map(|gap| format!("{} to {}", gap.first, gap.last)).collect();
    format!("entries {}", gaps.join(", "))
}

async fn confirm(remote: &Remote, seconds: u64, console: Console) -> Result<(), Failure> {
    let storage = remote.request(|api| api.ledger_storage()).await?;
    let present = storage.response.health.archive.as_ref().and_then(|archive| archive.retention_seconds);
    let question = format!(
        "{}The ledger keeps the details of writes {}. Details that it forgets cannot be recovered.\nKeep them only {}?",
        super::effects::cluster_line(remote),
        in_words(present),
        in_words(Some(seconds))
    );
    if present.is_some_and(|present| present <= seconds) || console.confirm(&question) {
        return Ok(());
    }
    Err(Failure::failed("the retention is unchanged"))
}

fn in_words(seconds: Option<u64>) -> String {
    format!("for {}", seconds.map_or_else(|| "ever".to_owned(), when::period))
}
