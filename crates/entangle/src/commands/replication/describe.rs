//! The tables of copies and of their targets.

use api::replication::{BucketCopy, StoreTarget};

use crate::console::{Align, Style, bytes, count, counted, escaped, table};

/// Refused or held objects that are named for each copy, unless all are asked for.
const NAMED_MAX: usize = 5;

/// One row for each copy, and below them what is wrong. Empty without copies.
pub(crate) fn copies(copies: &[BucketCopy], names_all: bool, style: Style) -> String {
    if copies.is_empty() {
        return String::new();
    }
    let row = |copy: &BucketCopy| {
        let lag = if copy.lag_known { crate::when::span(copy.lag_ms / 1000) } else { "unknown".to_owned() };
        let sent = format!("{} ({})", count(copy.objects), bytes(copy.bytes));
        [escaped(&copy.bucket), escaped(&copy.target), escaped(&copy.destination), sent, lag, state(copy, style)]
    };
    let header = ["bucket", "target", "copy", "sent", "lag", "state"];
    let notes: String =
        copies.iter().map(|copy| notes(copy, if names_all { usize::MAX } else { NAMED_MAX }, style)).collect();
    format!("\n{}{notes}", table(style, Align::Left, header, copies.iter().map(row).collect()))
}

/// Empty without such targets.
pub(crate) fn targets(targets: &[StoreTarget], style: Style) -> String {
    if targets.is_empty() {
        return String::new();
    }
    let row = |target: &StoreTarget| {
        let deletions = if target.deletions { "passed on" } else { "not passed on" }.to_owned();
        [escaped(&target.arn), escaped(&target.address), escaped(&target.buckets.join(",")), deletions]
    };
    let header = ["store", "address", "buckets", "permanent deletions"];
    format!("\n{}", table(style, Align::Left, header, targets.iter().map(row).collect()))
}

fn state(copy: &BucketCopy, style: Style) -> String {
    match copy.compared {
        _ if copy.trouble.is_some() => style.bad("stalled"),
        Some(keys) => format!("comparing: {} done", counted(keys, "key", "keys")),
        None if copy.refused + copy.held > 0 || copy.warning.is_some() => style.bad("incomplete"),
        None if copy.lag_ms > 0 => "copying".to_owned(),
        None => style.good("up to date"),
    }
}

fn notes(copy: &BucketCopy, named_max: usize, style: Style) -> String {
    let (bucket, mut lines) = (escaped(&copy.bucket), Vec::new());
    let about = format!("s3://{bucket} to {}", escaped(&copy.target));
    lines.extend(
        copy.trouble.as_deref().map(|trouble| format!("{} {about}: {}", style.bad("cannot copy"), escaped(trouble))),
    );
    lines.extend(
        copy.warning.as_deref().map(|warning| format!("{} {about}: {}", style.bad("warning"), escaped(warning))),
    );
    for (number, is_held) in [(copy.refused, false), (copy.held, true)].into_iter().filter(|(number, _)| *number > 0) {
        let objects = counted(number, "object", "objects");
        lines.push(if is_held {
            format!(
                "{} {about}: {objects} in the copy may be newer than the source; fetch what you need, and then run \
                 `entangle replication resync s3://{bucket} --overwrite` (docs/replication.md#held-objects)",
                style.bad("held")
            )
        } else {
            format!(
                "{} {about}: {objects} cannot be copied (docs/replication.md#refused-objects)",
                style.bad("refused")
            )
        });
        let named: Vec<_> = copy.problems.iter().filter(|problem| problem.held == is_held).take(named_max).collect();
        lines.extend(named.iter().map(|problem| format!("  {}: {}", escaped(&problem.key), escaped(&problem.reason))));
        if (named.len() as u64) < number {
            lines.push(format!("  `entangle replication check s3://{bucket}` lists every difference."));
        }
    }
    lines.iter().map(|line| format!("  {line}\n")).collect()
}
