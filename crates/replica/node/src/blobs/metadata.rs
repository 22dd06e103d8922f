//! What the job that checks the state and the ledger shares with those who ask for a check, or supply what it needs.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::rows::BODY_KEY_LEN;
use store::log::LogRow;

use crate::net::repair::{Checking, MetadataReport};

/// Bytes from a backup that wait for the next check.
const SUPPLIED_LEN_MAX: usize = 256 << 20;

#[derive(Default)]
pub(crate) struct MetadataHealth {
    /// The newest ticket, and the newest that a check has covered.
    pub(crate) requested: u64,
    pub(crate) done: u64,
    /// Somebody waits for the check, so it ignores `repair.rate`.
    pub(crate) is_urgent: bool,
    pub(crate) report: MetadataReport,
    /// What the last check could not repair.
    pub(crate) needs: Needs,
    pub(crate) supplied: Supplied,
    pub(crate) start_check: Option<StartCheck>,
}

/// Reads the server's own files in the keys directory, and says what would stop the next start.
pub(crate) type StartCheck = fn(&std::path::Path) -> Result<(), String>;

#[derive(Clone, Default)]
pub(crate) struct Needs {
    pub(crate) bodies: Vec<[u8; BODY_KEY_LEN]>,
    pub(crate) entries: Vec<u64>,
}

/// Copies from a backup. They are verified when they are used.
#[derive(Default)]
pub(crate) struct Supplied {
    /// By their hashes, because a rollback or a copy after the backup gives the same bytes another key.
    pub(crate) bodies: BTreeMap<[u8; 32], Bytes>,
    pub(crate) rows: BTreeMap<u64, LogRow>,
    len: usize,
}

impl MetadataHealth {
    /// Asks for a check without a ticket, or reports on that of a ticket.
    pub(crate) fn check(&mut self, ticket: Option<u64>, is_urgent: bool) -> Checking {
        // A ticket of an earlier process is unknown.
        let ticket = ticket.filter(|ticket| *ticket <= self.requested).unwrap_or_else(|| {
            (self.requested, self.is_urgent) = (self.requested + 1, self.is_urgent || is_urgent);
            self.requested
        });
        Checking { ticket, report: (self.done >= ticket).then(|| self.report.clone()) }
    }
}

impl Supplied {
    /// Counts bytes, and returns whether they are within the limit.
    pub(crate) fn admit(&mut self, len: usize) -> bool {
        self.len += len;
        self.len <= SUPPLIED_LEN_MAX
    }
}
