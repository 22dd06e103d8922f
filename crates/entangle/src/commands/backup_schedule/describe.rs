//! The backup schedule and its runs as text. Problems come first.

use api::backups::{Backups, Kit, Run, Schedule, Task, TaskStatus};

use crate::console::{Console, columns, counted, escaped};
use crate::when;

type Row = (&'static str, String);

pub(super) fn backups(backups: &Backups, console: Console) -> String {
    let style = console.style;
    let Some(schedule) = &backups.schedule else {
        return "No backups are scheduled; see `entangle backup schedule set --help`.".to_owned();
    };
    let mut head: String =
        backups.suspended.iter().map(|reason| format!("Suspended: {}.\n", escaped(reason))).collect();
    let tasks = [("backup", &backups.backup), ("verification", &backups.verification), ("drill", &backups.drill)];
    for (name, status) in tasks {
        if let Some(error) = status.last.as_ref().and_then(|run| run.error.as_deref()) {
            head += &format!("{} {}\n", style.bad(&format!("The last {name} has failed:")), escaped(error));
        }
        if status.overdue {
            head += &format!("{}\n", style.bad(&format!("The {name} is overdue.")));
        }
    }
    let mut rows = settings(schedule, backups.has_credentials);
    for (name, status) in tasks {
        rows.extend(task(name, status));
    }
    rows.push(("recovery kit", kit(backups.kit.as_ref())));
    format!("{head}{}{}", if head.is_empty() { "" } else { "\n" }, columns(style, &rows))
}

/// The result of one run.
pub(super) fn result(run: &Run, console: Console) -> String {
    let (style, task) = (console.style, &run.task);
    let head = match &run.error {
        Some(error) => format!("{} {}", style.bad(&format!("The {task} has failed:")), escaped(error)),
        None if *task == Task::Drill => style.good("The drill passed."),
        None => style.good("The backup is complete and verified."),
    };
    let seconds = run.ended_ms.unwrap_or(0).saturating_sub(run.began_ms) / 1000;
    let rows = [
        run.backup.as_deref().map(|id| ("backup", escaped(id))),
        run.member.as_deref().map(|name| ("member", escaped(name))),
        Some(("duration", when::span(seconds))),
        run.warning.as_deref().map(|warning| ("warning", escaped(warning))),
    ];
    format!("{head}\n\n{}", columns(style, &rows.into_iter().flatten().collect::<Vec<_>>()))
}

fn settings(schedule: &Schedule, has_credentials: bool) -> Vec<Row> {
    let service = schedule.store_endpoint.as_ref().map(|url| format!(" at {url}")).unwrap_or_default();
    let mut rows = vec![("repository", escaped(&format!("{}{service}", schedule.to)))];
    let groups = schedule.group_repositories.iter();
    rows.extend(groups.map(|(name, url)| ("", escaped(&format!("{url} for the group {name}")))));
    if schedule.to.contains("://") {
        rows.push((
            "credentials",
            if has_credentials { "stored in the cluster" } else { "each member's own" }.to_owned(),
        ));
    }
    let kept = schedule.keep.map_or_else(|| "all backups".to_owned(), |keep| counted(keep.into(), "backup", "backups"));
    rows.push(("schedule", format!("every {}, keeping {kept}", when::period(schedule.every_s))));
    let drill = schedule.drill.iter();
    rows.extend(
        drill.map(|drill| ("", format!("a drill on {} every {}", escaped(&drill.on), when::period(drill.every_s)))),
    );
    rows
}

fn task(name: &'static str, status: &TaskStatus) -> Vec<Row> {
    let place =
        |run: &Run| run.member.as_deref().map_or_else(|| "by hand".to_owned(), |name| format!("on {}", escaped(name)));
    let last = match &status.last_success {
        Some(run) => format!("succeeded {} {}", when::ago(run.ended_ms.unwrap_or(run.began_ms)), place(run)),
        None => "none yet".to_owned(),
    };
    let next = match (&status.running, status.next_ms.map(|ms| ms.saturating_sub(when::now_ms()) / 1000)) {
        (Some(run), _) => format!("; one began {} {}", when::ago(run.began_ms), place(run)),
        (None, Some(0)) => "; the next is due".to_owned(),
        (None, Some(seconds)) => format!("; the next in {}", when::span(seconds)),
        (None, None) => String::new(),
    };
    // A verification is also a backup, and that row has its warning for as long as it applies.
    let warning = status.last.as_ref().filter(|_| name != "verification").and_then(|run| run.warning.as_deref());
    let warning = warning.map(|warning| ("", format!("warning: {}", escaped(warning))));
    [(name, last + &next)].into_iter().chain(warning).collect()
}

fn kit(kit: Option<&Kit>) -> String {
    const ADVICE: &str = "run `entangle kit write FILE`, and store the file away from the cluster";
    match kit {
        Some(kit) if kit.current => format!("written {}", when::ago(kit.written_ms)),
        Some(_) => format!("out of date; {ADVICE}"),
        None => format!("none; {ADVICE}"),
    }
}
