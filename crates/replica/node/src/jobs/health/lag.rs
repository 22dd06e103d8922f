//! Words the problem of a member that is too far behind to vote in time.

use crate::blobs::observed::Pulse;

/// The text for the member `name`. `None` for one that is only catching up, as every member does after a start.
pub(super) fn describe(name: &str, pulse: &Pulse) -> Option<String> {
    let behind = &pulse.behind;
    let seconds = behind.lag_ms.unwrap_or(0) / 1_000;
    Some(match behind.outpaced {
        _ if behind.needs_state => {
            // The reason has the progress of the transfer.
            let reason = pulse.reason.as_deref().unwrap_or_default();
            format!("{name} cannot vote until it has fetched the state from another member ({reason})")
        }
        Some((written, received)) => format!(
            "{name} is {seconds} s behind and cannot catch up: it receives {} of writes that arrive at {}, so its link is \
             too narrow or its host too slow (give it more capacity, or write less)",
            rate(received),
            rate(written)
        ),
        None if behind.is_far_behind => format!(
            "{name} is {seconds} s behind the other members, and cannot vote in time (it returns by itself once it has caught up)"
        ),
        None if behind.is_lagging => {
            format!("{name} was far behind the other members a moment ago (it returns by itself if it keeps up)")
        }
        None => return None,
    })
}

fn rate(bytes_per_second: u64) -> String {
    format!("{:.2} Mbit/s", bytes_per_second as f64 * 8e-6)
}
