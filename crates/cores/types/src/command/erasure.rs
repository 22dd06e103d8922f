//! Erasing an object: what is readable of it goes everywhere, and proofs stay as they are.

use minicbor::{Decode, Encode};

use crate::{OrderKey, Timestamp};

/// Erases an object, in steps that are commands of their own. The first removes all there is of the key, unless something of it is locked.
/// Then a member looks through the ledger for the entries that tell of the key, and has every member forget their readable part, with as
/// many commands as that takes. Any member can go on where another one stopped.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Erase {
    /// The bucket; it may be gone.
    #[n(0)]
    pub bucket: String,
    /// The key.
    #[n(1)]
    pub key: String,
    /// What the ledger tells of it; `None`: the erasure begins.
    #[n(2)]
    pub told: Option<Told>,
    /// The bucket is a fork or has forks. The command then touches every slot, because it reads and changes the key in several
    /// buckets. Needs cluster version 7.
    #[cbor(n(3), skip_if = "crate::attributes::is_default")]
    pub spans_forks: bool,
}

/// Entries of the ledger that tell of an object that is being erased.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Told {
    /// The command that began the erasure.
    #[n(0)]
    pub erasure: OrderKey,
    /// Their indexes, strictly rising: at most [`crate::limits::ERASE_ENTRIES_MAX`].
    #[n(1)]
    pub entries: Vec<u64>,
    /// There are no more: the erasure is to be forgotten as well, but for this.
    #[n(2)]
    pub is_last: bool,
    /// A body of the key may have been placed up to then that nothing refers to, and that is not known by its name.
    #[n(3)]
    pub bodies_until: Timestamp,
    /// Another key may keep an outcome that tells of this one until then: that of a command for several keys.
    #[n(4)]
    pub outcomes_until: Timestamp,
}
