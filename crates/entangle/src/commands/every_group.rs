//! One report for a command that has run once for each group.

use serde_json::{Value, json};

use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::remote::{GroupName, Remote};

/// Runs a command for each group in turn. With one group, the result is that of the command itself.
pub(super) async fn run(
    remote: &Remote,
    groups: Vec<GroupName>,
    console: Console,
    command: impl AsyncFn(&Remote) -> Result<Report, Failure>,
) -> Result<Report, Failure> {
    if let [only] = groups.as_slice() {
        return command(&remote.for_group(only.id)?).await;
    }
    let mut reports = Vec::new();
    for group in groups {
        let report = command(&remote.for_group(group.id)?).await;
        reports.push((group, report));
    }
    Ok(combine(reports, console))
}

/// The JSON document is that of the first group, the root, so scripts for a cluster of one group keep working. `groups` has all.
pub(super) fn combine(reports: Vec<(GroupName, Result<Report, Failure>)>, console: Console) -> Report {
    let (mut exit, mut sections, mut documents, mut failed) = (Exit::Done, Vec::new(), Vec::new(), Vec::new());
    let mut first: Option<Value> = None;
    for (GroupName { id, name }, report) in reports {
        let mut report = report.unwrap_or_else(|Failure { exit, sentence }| Report {
            exit,
            text: format!("{} {sentence}.", console.style.bad("Failed:")),
            json: json!({ "error": sentence }),
        });
        first.get_or_insert_with(|| report.json.clone());
        sections.push(format!("{}\n{}\n", console.style.bold(&format!("Group {name}")), report.text.trim_end()));
        report.json["id"] = json!(id);
        report.json["name"] = json!(name);
        report.json["ok"] = json!(report.exit == Exit::Done);
        documents.push(report.json);
        exit = exit.or_worse(report.exit);
        if report.exit != Exit::Done {
            failed.push(name);
        }
    }
    if !failed.is_empty() {
        let sentence = format!("The command failed for these groups: {}.", failed.join(", "));
        sections.push(format!("{}\n", console.style.bad(&sentence)));
    }
    let mut json = first.unwrap_or_else(|| json!({}));
    json["groups"] = json!(documents);
    Report { exit, json, text: sections.join("\n") }
}
