//! The lines about space in `entangle status`.

use api::status::GroupSpace;

use crate::console::{Style, bytes, counted, escaped};

const HOUR_S: u64 = 3600;
const DAY_S: u64 = 24 * HOUR_S;

/// For each group, the space that is left, when it will be used up, and what repair would lack.
pub(super) fn rows(groups: &[GroupSpace], has_groups: bool, style: Style) -> Vec<(String, String)> {
    let mut rows = Vec::new();
    for space in groups {
        let label = if has_groups { format!("space of {}", escaped(&space.name)) } else { "space".to_owned() };
        let (available, capacity) = (bytes(space.available_bytes), bytes(space.capacity_bytes));
        rows.push((label, format!("{available} of {capacity} available; {}", estimate(space, style))));
        if let Some(len @ 1..) = space.rebuild_shortfall_bytes {
            let text = format!("after the failures that are tolerated, repair would lack {}", bytes(len));
            rows.push((String::new(), style.bad(&text)));
        }
    }
    rows
}

fn estimate(space: &GroupSpace, style: Style) -> String {
    let (seconds, member) = match (space.full_in_seconds, &space.first_full) {
        (None, _) => return "no estimate yet of when it will be full".to_owned(),
        (Some(_), None) => return "not full within a year at the growth of the last day".to_owned(),
        (Some(0), Some(member)) if space.full_members.len() > 1 => {
            let others = counted(space.full_members.len() as u64 - 1, "other member", "other members");
            return style.bad(&format!("{} and {others} are full", escaped(member)));
        }
        (Some(0), Some(member)) => return style.bad(&format!("{} is full", escaped(member))),
        (Some(seconds), Some(member)) => (seconds, escaped(member)),
    };
    let time = match seconds {
        ..HOUR_S => "less than an hour".to_owned(),
        _ if seconds < 2 * DAY_S => format!("about {}", counted(seconds / HOUR_S, "hour", "hours")),
        _ => format!("about {} days", seconds / DAY_S),
    };
    format!("{member} will be full in {time} at the growth of the last day")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_is_rounded_down_and_a_shortfall_has_its_own_line() {
        let mut space = GroupSpace::default();
        for (seconds, member, expected) in [
            (None, None, "no estimate yet"),
            (Some(365 * DAY_S), None, "not full within a year"),
            (Some(0), Some("a"), "a is full"),
            (Some(5), Some("a"), "a will be full in less than an hour"),
            (Some(2 * DAY_S - 1), Some("a"), "a will be full in about 47 hours"),
            (Some(9 * DAY_S + 5), Some("a"), "a will be full in about 9 days"),
        ] {
            (space.full_in_seconds, space.first_full) = (seconds, member.map(str::to_owned));
            assert!(estimate(&space, Style::default()).starts_with(expected), "{expected}");
        }
        (space.full_in_seconds, space.full_members) = (Some(0), vec![1, 2, 3]);
        assert_eq!(estimate(&space, Style::default()), "a and 2 other members are full");
        (space.name, space.rebuild_shortfall_bytes) = ("eu".to_owned(), Some(3 << 30));
        let text = crate::console::columns(Style::default(), &rows(&[space], true, Style::default()));
        assert!(text.contains("space of eu") && text.ends_with("repair would lack 3.0 GiB\n"), "{text}");
    }
}
