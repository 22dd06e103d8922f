//! How long background repair has failed to list each member.
//!
//! The state of a link cannot tell whether to wait for a member. One that is starting or stopping has a link and gives no listing.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use types::ReplicaId;

/// Since when every listing of a member's prefix has failed. A damaged directory affects only its own prefix.
#[derive(Default)]
pub(crate) struct Unlisted(BTreeMap<(ReplicaId, u8), Instant>);

impl Unlisted {
    /// Notes that the listings of `prefixes` have failed at exactly these members. Returns those that have been away for
    /// less than `patience`. `absent` says since when members have had no link.
    pub(crate) fn note(
        &mut self,
        prefixes: RangeInclusive<u8>,
        failed: impl Iterator<Item = ReplicaId>,
        absent: &BTreeMap<ReplicaId, Instant>,
        now: Instant,
        patience: Duration,
    ) -> Vec<ReplicaId> {
        let earlier: BTreeMap<_, _> = self.0.extract_if(.., |(_, prefix), _| prefixes.contains(prefix)).collect();
        let mut awaited = Vec::new();
        for member in failed {
            let failures = earlier.range((member, 0)..=(member, u8::MAX)).map(|(_, since)| since);
            let since = failures.chain(absent.get(&member)).copied().fold(now, Instant::min);
            self.0.extend(prefixes.clone().map(|prefix| ((member, prefix), since)));
            awaited.extend((now - since < patience).then_some(member));
        }
        awaited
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
            unlisted.note(0..=255, has_failed.then_some(member).into_iter(), &absent, at(minute), at(10) - start)
                == [member]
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

    #[test]
    fn listings_of_other_prefixes_do_not_restart_the_wait() {
        let (mut unlisted, start, member) = (Unlisted::default(), Instant::now(), ReplicaId(2));
        let at = |minutes: u64| start + Duration::from_secs(60 * minutes);
        let mut is_awaited = |minute, prefixes, has_failed: bool| {
            let failed = has_failed.then_some(member).into_iter();
            unlisted.note(prefixes, failed, &BTreeMap::new(), at(minute), at(10) - start) == [member]
        };
        assert!(is_awaited(0, 0..=63, true));
        assert!(!is_awaited(5, 64..=255, false));
        assert!(!is_awaited(10, 7..=7, true));
        assert!(is_awaited(11, 64..=255, true));
    }
}
