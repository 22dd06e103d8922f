//! Reads that wait for a position: a client that wrote at another node waits here until that write is executed.

use types::limits::FOLLOWERS_MAX;

use super::run::Driver;
use crate::error::WriteError;
use crate::group::inbox::{Following, Submitted};

/// At most [`FOLLOWERS_MAX`].
#[derive(Default)]
pub(super) struct Followers(Vec<Following>);

impl Followers {
    pub(super) fn add(&mut self, following: Following) {
        if self.0.len() >= FOLLOWERS_MAX {
            return Submitted::Follow(following)
                .refuse(WriteError::SlowDown("too many reads are waiting for a position"));
        }
        self.0.push(following);
    }

    /// Responds to those whose position is reached, and drops those whose client is gone.
    pub(super) fn wake(&mut self, driver: &Driver) {
        let is_done = |read: &mut Following| read.answer.is_closed() || driver.has_executed(&read.slots, read.place);
        self.0.extract_if(.., is_done).for_each(|read| _ = read.answer.send(Ok(())));
    }

    pub(super) fn refuse(self, error: &WriteError) {
        self.0.into_iter().for_each(|following| Submitted::Follow(following).refuse(error.clone()));
    }
}
