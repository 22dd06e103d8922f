//! The key material of one pair of sites. Each site has its own copy, and a key leaves each copy exactly once.

use std::collections::VecDeque;

use types::limits::{QKD_POOL_LEN_MAX, QKD_UNCLAIMED_MAX};
use zeroize::Zeroizing;

use crate::messages::Key;

/// Which of the two sites of a pair: 0 or 1.
pub(super) type Side = usize;

/// Why keys cannot be claimed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClaimError {
    NotFound,
    /// The key was issued to the caller, for the other site.
    NotTheSlave,
}

#[derive(Default)]
pub(super) struct Pool {
    material: [VecDeque<u8>; 2],
    /// Keys that a master has received, with the slave's side and copy. When there are too many, the oldest is dropped.
    unclaimed: VecDeque<(Side, Key)>,
}

impl Pool {
    /// Bytes in store at each site.
    pub(super) fn len(&self) -> usize {
        self.material[0].len()
    }

    pub(super) fn add(&mut self, keys: &[Zeroizing<Vec<u8>>; 2]) {
        let free = QKD_POOL_LEN_MAX - self.len();
        for (material, key) in self.material.iter_mut().zip(keys) {
            material.extend(key.iter().take(free));
        }
    }

    pub(super) fn clear(&mut self) {
        self.material.iter_mut().for_each(VecDeque::clear);
    }

    /// Issues `number` keys of `len` bytes to the master, or none if there is not enough material.
    pub(super) fn issue(&mut self, master: Side, number: usize, len: usize) -> Option<Vec<Key>> {
        if number * len > self.len() {
            return None;
        }
        let issue = |_| {
            let id = uuid();
            let mut take = |side: Side| {
                let bytes = Zeroizing::new(self.material[side].drain(..len).collect());
                Key { id: id.clone(), bytes, is_simulated: true }
            };
            let (own, other) = (take(master), take(1 - master));
            if self.unclaimed.len() == QKD_UNCLAIMED_MAX {
                self.unclaimed.pop_front();
            }
            self.unclaimed.push_back((1 - master, other));
            own
        };
        Some((0..number).map(issue).collect())
    }

    /// Delivers all of these keys to the slave and forgets them, or delivers none.
    pub(super) fn claim(&mut self, slave: Side, ids: &[String]) -> Result<Vec<Key>, ClaimError> {
        let find = |id: &String| match self.unclaimed.iter().find(|(_, key)| key.id.eq_ignore_ascii_case(id)) {
            Some((side, key)) if *side == slave => Ok(key.clone()),
            Some(_) => Err(ClaimError::NotTheSlave),
            None => Err(ClaimError::NotFound),
        };
        let keys: Vec<Key> = ids.iter().map(find).collect::<Result<_, _>>()?;
        self.unclaimed.retain(|(_, key)| keys.iter().all(|claimed| claimed.id != key.id));
        Ok(keys)
    }
}

/// A random UUID (RFC 9562, version 4).
fn uuid() -> String {
    let hex = format!("{:032x}", rand::random::<u128>() & !(0xf << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62);
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
