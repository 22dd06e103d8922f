//! The table of members in `entangle status`, and the state of a member in a few words.

use api::status::{GroupSpace, MemberHealth, SlowMembers, Status};

use crate::console::{Align, Style, bytes, escaped, table};

/// Clocks that differ by more may keep a member from writing.
const CLOCK_OFFSET_MS_MAX: u64 = 500;

/// One row for each member, and below them what is wrong. Empty for a single node that describes only itself.
pub(super) fn describe(
    status: &Status,
    slow: &SlowMembers,
    arbiters: &[u32],
    space: Option<&GroupSpace>,
    style: Style,
) -> String {
    let members = status.member_health.as_deref().unwrap_or_default();
    let name = |replica: u32| {
        let role = if arbiters.contains(&replica) { ", arbiter" } else { "" };
        name_of(status, replica)
            .map_or_else(|| format!("r{replica}{role}"), |name| format!("{name} (r{replica}{role})"))
    };
    let has_others = members.iter().any(|member| member.replica != status.replica);
    if has_others { members_table(members, slow, space, name, style) } else { String::new() }
}

/// The clocks that are off, but not so far that health reports their members.
pub(super) fn clock_warnings(status: &Status) -> Vec<String> {
    let mut warnings = Vec::new();
    for member in status.member_health.iter().flatten().filter(|member| member.reason.is_none()) {
        if member.clock_offset_ms.is_some_and(|ms| ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX) {
            let name = name_of(status, member.replica).unwrap_or_else(|| format!("r{}", member.replica));
            warnings.push(format!("the clock of {name} differs from the other members' clocks; check NTP"));
        }
    }
    if let Some(clock) = status.clock.as_ref().filter(|clock| clock.cluster_time_offset_ms > 60_000 && !clock.wrong) {
        let ahead = offset(clock.cluster_time_offset_ms);
        warnings.push(format!("writes are stamped {ahead} from this node's clock: cluster time never goes back"));
    }
    warnings
}

pub(super) fn state(member: &MemberHealth, slow: &SlowMembers, space: Option<&GroupSpace>) -> &'static str {
    match member.ready {
        _ if !member.responding => "not responding",
        None => "unknown",
        _ if member.disk_states.iter().flatten().any(|(_, state)| state == "stalled") => "stalled",
        Some(false) if slow.lagging_members.contains(&member.replica) => "lagging",
        Some(false) => "not ready",
        Some(true) if is_full(member, space) => "disk full",
        Some(true) if slow.slow_members.contains(&member.replica) => "slow",
        Some(true) => "ready",
    }
}

/// A node before release 0.6.0 names no full members.
fn is_full(member: &MemberHealth, space: Option<&GroupSpace>) -> bool {
    space.is_some_and(|space| space.full_members.contains(&member.replica))
        || member.disk_free.zip(member.disk_reserve).is_some_and(|(free, reserve)| free < reserve)
}

fn name_of(status: &Status, replica: u32) -> Option<String> {
    let mesh = status.mesh.as_ref()?;
    let peer = || mesh.peers.iter().find(|peer| peer.replica == replica)?.name.as_deref();
    let name = if replica == status.replica { Some(mesh.name.as_str()) } else { peer() };
    name.map(escaped)
}

fn members_table(
    members: &[MemberHealth],
    slow: &SlowMembers,
    space: Option<&GroupSpace>,
    name: impl Fn(u32) -> String,
    style: Style,
) -> String {
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for member in members {
        let name = name(member.replica);
        let mut note = |text: &str| notes.push_str(&format!("  {}: {text}\n", style.bad(&name)));
        if let Some(reason) = &member.reason {
            note(&escaped(reason));
        }
        if is_full(member, space) {
            note("its disk is full, so it refuses writes; add space or delete objects");
        }
        for (path, state) in member.disk_states.iter().flatten() {
            // The reason has named that disk.
            if state == "stalled" && member.reason.is_some() {
                continue;
            }
            note(&escaped(&format!("its disk {path} is {state}")));
        }
        let [version, free, clock] =
            [member.version.as_deref().map(escaped), member.disk_free.map(bytes), member.clock_offset_ms.map(offset)]
                .map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        rows.push([name, state(member, slow, space).to_owned(), version, free, clock]);
    }
    let header = ["member", "state", "version", "free space", "clock offset"];
    format!("\n{}{notes}", table(style, Align::Right, header, rows))
}

fn offset(ms: i64) -> String {
    let (sign, ms) = (if ms < 0 { '-' } else { '+' }, ms.unsigned_abs());
    let minutes = (ms + 30_000) / 60_000;
    match ms {
        0 => "0 ms".to_owned(),
        1..1_000 => format!("{sign}{ms} ms"),
        1_000..120_000 => format!("{sign}{}.{} s", ms / 1000, ms % 1000 / 100),
        _ if minutes < 60 => format!("{sign}{minutes} min"),
        _ => format!("{sign}{} h {} min", minutes / 60, minutes % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_has_a_row_and_its_trouble_stands_below() {
        let healthy = |replica| MemberHealth {
            replica,
            responding: true,
            ready: Some(true),
            reason: None,
            version: Some("0.3.0".to_owned()),
            disk_free: Some(3 << 30),
            disk_reserve: Some(1 << 20),
            disk_states: None,
            clock_offset_ms: Some(0),
        };
        let reason = Some("its clock is ahead".to_owned());
        let members = [
            MemberHealth { disk_states: Some([("/mnt/a".to_owned(), "hung".to_owned())].into()), ..healthy(1) },
            MemberHealth { disk_free: Some(10), clock_offset_ms: Some(-2_500), ..healthy(2) },
            MemberHealth { ready: Some(false), reason, clock_offset_ms: Some(28_799_998), ..healthy(3) },
            MemberHealth { replica: 4, ..MemberHealth::default() },
            healthy(5),
            MemberHealth { ready: Some(false), ..healthy(6) },
        ];
        let mut slow = SlowMembers::default();
        (slow.slow_members, slow.lagging_members) = (vec![3, 4, 5, 6], vec![4, 6]);
        assert_eq!(
            members_table(&members, &slow, None, |replica| format!("r{replica}"), Style::default()),
            "
  member           state  version  free space  clock offset
  r1               ready    0.3.0     3.0 GiB          0 ms
  r2           disk full    0.3.0        10 B        -2.5 s
  r3           not ready    0.3.0     3.0 GiB    +8 h 0 min
  r4      not responding        -           -             -
  r5                slow    0.3.0     3.0 GiB          0 ms
  r6             lagging    0.3.0     3.0 GiB          0 ms
  r1: its disk /mnt/a is hung
  r2: its disk is full, so it refuses writes; add space or delete objects
  r3: its clock is ahead
"
        );
    }
}
