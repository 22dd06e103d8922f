//! Support code that the tests of several crates share.

pub mod wait;
