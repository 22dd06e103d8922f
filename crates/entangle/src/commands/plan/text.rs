//! Prints a plan for people.

use api::plan::{Member, Plan, WriteLatency};

use crate::commands::health::region_losses;
use crate::console::{Align, Style, bytes, counted, escaped, table};

pub(super) fn describe(plan: &Plan, style: Style) -> String {
    let layout = &plan.layout;
    let members = counted(layout.members.len() as u64, "member", "members");
    let head = format!("{members}, of which {} may fail. Large objects: {}.", layout.faults, plan.stored_as);
    let rows = layout.members.iter().map(member_row).collect();
    let members = table(style, Align::Left, ["member", "region", "role", "disk"], rows);
    let space = match plan.usable_bytes.zip(plan.first_full.as_ref()) {
        Some((len, member)) => format!("{}, until {} is full", bytes(len), escaped(member)),
        None => "unknown".to_owned(),
    };

    let mut rows: Vec<_> = plan.writes.iter().map(|latency| latency_row("none", latency)).collect();
    for loss in &plan.losses {
        rows.extend(loss.writes.iter().map(|latency| latency_row(&loss.health.region, latency)));
    }
    let latency = table(style, Align::Right, ["lost region", "writes in", "small", "large", "commit"], rows);
    let losses: Vec<_> = plan.losses.iter().map(|loss| loss.health.clone()).collect();
    let losses = region_losses(&losses, style);

    let mut text = format!("{}\n\n{members}\nUsable space: {space}.\n\n{latency}{losses}\n", style.bold(&head));
    if !plan.missing_round_trips.is_empty() {
        let pairs: Vec<_> = plan.missing_round_trips.iter().map(|(one, other)| format!("{one}:{other}=MS")).collect();
        text += &format!("Some round trips are unknown. Give them with --rtt {}\n", escaped(&pairs.join(",")));
    }
    for note in &plan.notes {
        text += &format!("{}\n", escaped(note));
    }
    let flush = milliseconds(layout.flush_us);
    text + &style.dim(&format!("Latencies assume flushes of {flush}, a light load and no read leases."))
}

fn member_row(member: &Member) -> [String; 4] {
    let (role, disk) = match member.disk_bytes {
        _ if member.arbiter => ("arbiter", "-".to_owned()),
        Some(len) => ("full", bytes(len)),
        None => ("full", "unknown".to_owned()),
    };
    [escaped(&member.name), escaped(&member.region), role.to_owned(), disk]
}

fn latency_row(lost: &str, latency: &WriteLatency) -> [String; 5] {
    let cell = |us: Option<u64>, fails: bool| match us {
        Some(us) => milliseconds(us),
        None if fails => "fail".to_owned(),
        None => "unknown".to_owned(),
    };
    let (small, large) = (cell(latency.small_us, latency.small_fails), cell(latency.large_us, latency.large_fails));
    let commit = latency.echo.map_or("-", |echo| if echo { "echo" } else { "fast path" });
    [escaped(lost), escaped(&latency.region), small, large, commit.to_owned()]
}

fn milliseconds(us: u64) -> String {
    format!("{:.*} ms", usize::from(us < 10_000), us as f64 / 1000.0)
}
