//! Whether a member whose data directory has reached its floor stops storing the writes of its group.

use super::Account;

/// What a member knows of another.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    /// Whether there is a link to it.
    pub is_linked: bool,
    /// Whether it has reported that its data disk hangs.
    pub is_stalled: bool,
    /// Its data directory, if it has reported lately.
    pub account: Option<Account>,
}

/// What the space of the data directories allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Floor {
    /// This member stops storing the writes of the others.
    pub is_exhausted: bool,
    /// Too few of the others have space for a quorum, so this member accepts only writes that free space.
    pub is_group_full: bool,
}

impl Floor {
    /// For a node with this account, in a group of so many `members`, of which `f` may fail.
    pub fn of(own: &Account, was_exhausted: bool, peers: &[Peer], members: usize, f: u32) -> Self {
        let count = |test: fn(&Account) -> bool| peers.iter().filter_map(|peer| peer.account).filter(test).count();
        let is_usable = |peer: &&Peer| {
            peer.is_linked && !peer.is_stalled && peer.account.is_none_or(|account| !account.is_used_up())
        };
        let (used_up, f) = (count(Account::is_used_up), f as usize);
        let lacking = members.saturating_sub(1 + peers.iter().filter(is_usable).count());
        // Without the margin, a member near the floor would come and go with every temporary file.
        let is_short = if was_exhausted { !own.has_recovered() } else { own.is_used_up() };
        // A member that the group needs continues, so that reads and deletes work. The others then accept nothing else.
        let is_needed = used_up >= f || (lacking >= f && own.has_half_floor());
        Self {
            is_exhausted: is_short && !is_needed,
            is_group_full: count(Account::is_near_floor) > f || (used_up > 0 && lacking > f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The floor is at 100 bytes.
    fn account(free_len: u64) -> Account {
        Account { free_len, reserve_len: 200, ..Account::default() }
    }

    #[test]
    fn a_used_up_member_continues_only_while_its_group_needs_it() {
        let peer = |free_len| Peer { is_linked: true, is_stalled: false, account: Some(account(free_len)) };
        let absent = Peer { is_linked: false, is_stalled: false, account: None };
        for (free_len, was_exhausted, peers, expected) in [
            (99, false, [peer(900), peer(900)], (true, false)),
            (120, false, [peer(900), peer(900)], (false, false)),
            (120, true, [peer(900), peer(900)], (true, false)),
            (99, false, [peer(900), absent], (false, false)),
            (49, false, [peer(900), absent], (true, false)),
            (49, false, [peer(900), peer(99)], (false, false)),
            (900, false, [peer(199), peer(199)], (false, true)),
            (900, false, [peer(99), absent], (false, true)),
        ] {
            let floor = Floor::of(&account(free_len), was_exhausted, &peers, 3, 1);
            assert_eq!((floor.is_exhausted, floor.is_group_full), expected, "{free_len} {peers:?}");
        }
    }
}
