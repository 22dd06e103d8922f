//! How long background repair has failed to list each member.
//!
//! The state of a link cannot tell whether to wait for a member. One that is starting or stopping has a link and gives no listing.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use types::ReplicaId;

/// Since when every listing of a member has failed.
#[derive(Default)]
pub(crate) struct Unlisted(BTreeMap<ReplicaId, Instant>);

impl Unlisted {
    /// Notes that the listings of exactly these members have failed. Returns those that have been away for less than
    /// `patience`. `absent` says since when members have had no link.
    pub(crate) fn note(
        &mut self,
        failed: impl Iterator<Item = ReplicaId>,
        absent: &BTreeMap<ReplicaId, Instant>,
        now: Instant,
        patience: Duration,
    ) -> Vec<ReplicaId> {
        let since =
            |member| self.0.get(&member).into_iter().chain(absent.get(&member)).copied().fold(now, Instant::min);
        self.0 = failed.map(|member| (member, since(member))).collect();
        self.0.iter().filter(|(_, since)| now - **since < patience).map(|(member, _)| *member).collect()
    }

    /// Call this while another member is on duty, which may list them meanwhile.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_awaited_for_a_limited_time_with_or_without_a_link() {
        let (mut unlisted, start, member) = (Unlisted::default(), Instant::now(), ReplicaId(2));
        let at = |minutes: u64| start + Duration::from_secs(60 * minutes);
        let mut is_awaited = |minute, has_failed: bool, absent_since: Option<u64>| {
            let absent = absent_since.map(|since| (member, at(since))).into_iter().collect();
            unlisted.note(has_failed.then_some(member).into_iter(), &absent, at(minute), at(10) - start) == [member]
        };
        assert!(is_awaited(0, true, None));
        assert!(is_awaited(9, true, Some(8)));
        assert!(!is_awaited(10, true, None));
        assert!(!is_awaited(11, false, None));
        assert!(is_awaited(12, true, None));
        assert!(!is_awaited(13, false, None));
        // No round has listed anything while its link was down.
        assert!(!is_awaited(30, true, Some(20)));
    }
}
