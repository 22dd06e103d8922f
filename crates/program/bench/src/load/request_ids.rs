//! Request IDs in the form that the AWS SDKs send: a random UUID for each call.

use std::fmt::Write as _;
use std::hash::{BuildHasher as _, RandomState};

use crate::random::Random;

/// The header in which the AWS SDKs send the ID.
pub(super) const HEADER: &str = "amz-sdk-invocation-id";

/// The source of one client's request IDs.
pub(super) struct RequestIds {
    random: Random,
    text: String,
}

impl RequestIds {
    /// The seed is random, not the run number: a server would take a repeated write with a repeated ID for a retry.
    pub(super) fn new() -> Self {
        Self { random: Random::new(RandomState::new().hash_one(0_u8)), text: String::new() }
    }

    /// Returns a new version 4 UUID.
    pub(super) fn draw(&mut self) -> &str {
        let (high, low) = (self.random.word(), self.random.word());
        let (first, second, third) = (high >> 32, (high >> 16) & 0xffff, high & 0xfff);
        let (fourth, fifth) = (0x8000 | (low >> 50), low & 0xffff_ffff_ffff);
        self.text.clear();
        write!(self.text, "{first:08x}-{second:04x}-4{third:03x}-{fourth:04x}-{fifth:012x}")
            .expect("writing to a string cannot fail");
        &self.text
    }
}
