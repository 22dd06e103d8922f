//! Transactions: compares and operations over several keys, done together or not at all. From version 3 of the logic on.

use minicbor::{Decode, Encode};

use crate::command::{Condition, CopyObject, DeleteItem, PutObject};

/// See [`crate::Op::Transact`]. Every compare is judged on the state before the transaction. If all hold, the operations are
/// done in order, and each sees what those before it did; if one cannot be done, none is.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Transact {
    /// What must hold: at most [`crate::limits::TRANSACTION_COMPARES_MAX`].
    #[n(0)]
    pub compares: Vec<Compare>,
    /// What is done: at least one and at most [`crate::limits::TRANSACTION_OPERATIONS_MAX`].
    #[n(1)]
    pub operations: Vec<Operation>,
}

/// What must hold of the current version of a key.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Compare {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The key.
    #[n(1)]
    pub key: String,
    /// What must hold.
    #[n(2)]
    pub condition: Condition,
}

/// One operation of a [`Transact`]. It has no conditions of its own: those are compares.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Operation {
    /// As [`crate::Op::PutObject`].
    #[n(0)]
    Put(#[n(0)] PutObject),
    /// As one item of [`crate::Op::DeleteObjects`].
    #[n(1)]
    Delete {
        /// The bucket.
        #[n(0)]
        bucket: String,
        /// What to delete.
        #[n(1)]
        item: DeleteItem,
    },
    /// As [`crate::Op::CopyObject`].
    #[n(2)]
    Copy(#[n(0)] CopyObject),
}

impl Operation {
    /// The bucket and the key that it writes.
    #[must_use]
    pub fn key(&self) -> (&str, &str) {
        match self {
            Self::Put(put) => (&put.bucket, &put.key),
            Self::Delete { bucket, item } => (bucket, &item.key),
            Self::Copy(copy) => (&copy.bucket, &copy.key),
        }
    }

    /// Bucket and key of what it reads.
    fn source(&self) -> Option<(&str, &str)> {
        match self {
            Self::Copy(copy) => Some((&copy.source.bucket, &copy.source.key)),
            Self::Put(_) | Self::Delete { .. } => None,
        }
    }
}

impl Transact {
    /// Bucket and key of all that it reads or writes; some may come more than once.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &str)> {
        let compared = self.compares.iter().map(|compare| (compare.bucket.as_str(), compare.key.as_str()));
        compared
            .chain(self.operations.iter().flat_map(|operation| [operation.source(), Some(operation.key())]).flatten())
    }
}
