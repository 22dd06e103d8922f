//! Collects the errors of the sources of one read.

use parking_lot::Mutex;

/// Why the sources of one read failed.
#[derive(Default)]
pub(super) struct Failures {
    pub(super) reasons: Mutex<Vec<String>>,
    /// Sources that may hold the chunk, and did not respond.
    pub(super) outages: Mutex<Vec<String>>,
}
