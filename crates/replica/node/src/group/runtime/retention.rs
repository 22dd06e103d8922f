//! Applies the budget of bytes to the journal segments that are kept for members that are behind.

use placement::space::{Account, Class};
use store::journal::Retain;
use types::limits::SEGMENT_LEN;

use super::run::Loop;
use crate::host::clock;

/// How often the budget follows the free space.
const UPDATE_NS: u64 = 1_000_000_000;
/// Retained segments take at most this part of the space that would be free without them, above the reserve.
const FREE_SPACE_DIVISOR: u64 = 4;
/// What an extended budget allows at least. A transfer of a small state still spans a few segments.
const EXTENSION_LEN_MIN: u64 = 4 * SEGMENT_LEN;

/// What limits the retained segments, in bytes.
#[derive(Clone, Copy)]
struct Budget {
    configured: u64,
    state: u64,
    /// The free space and the retained segments together, less the reserve.
    spare: u64,
}

impl Budget {
    /// A replay that is longer than the state costs more than another transfer, so an extension ends there.
    fn len_max(self, is_extended: bool) -> u64 {
        let extension = if is_extended { self.state.max(EXTENSION_LEN_MIN) } else { 0 };
        self.configured.saturating_add(extension).min(self.spare / FREE_SPACE_DIVISOR)
    }
}

impl Loop {
    /// Follows the free space, if that is due.
    pub(super) fn update_retention(&mut self) {
        if clock::now().mono_ns >= self.journals.retention_due_ns {
            self.apply_retention();
        }
    }

    /// Tells each journal's writer what to keep.
    pub(super) fn apply_retention(&mut self) {
        self.journals.retention_due_ns = clock::now().mono_ns + UPDATE_NS;
        let host = &self.group.host;
        let retained: u64 = self.journals.by_epoch.values().map(|journal| journal.writer.reader().retained_len()).sum();
        let account = host.space.account();
        let budget = Budget {
            configured: host.config.storage.retained_journal_len,
            state: self.group.transfer.state_len(),
            spare: Account { free_len: account.free_len.saturating_add(retained), ..account }.free_for(Class::Client),
        };
        for journal in self.journals.by_epoch.values_mut() {
            let Some(wanted) = journal.retention else { continue };
            // Rounded, so that the writer is not woken for every change of the free space.
            let len_max = budget.len_max(wanted.is_extended) & !((1 << 20) - 1);
            let retain = Retain { group: self.group.identity.group, after: wanted.after, len_max };
            if journal.retained.replace(retain) != Some(retain) {
                journal.writer.retain(retain);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_grows_for_a_transfer_and_yields_to_a_full_disk() {
        const GIB: u64 = 1 << 30;
        let budget = Budget { configured: 4 * GIB, state: 10 * GIB, spare: 100 * GIB };
        assert_eq!([false, true].map(|is_extended| budget.len_max(is_extended)), [4 * GIB, 14 * GIB]);
        assert_eq!(Budget { configured: 0, state: 1, ..budget }.len_max(true), EXTENSION_LEN_MIN);
        assert_eq!([8 * GIB, 0].map(|spare| Budget { spare, ..budget }.len_max(true)), [2 * GIB, 0]);
    }
}
