//! Integration tests of the load generator and the race test, against servers in the test process.
#![allow(clippy::unwrap_used)]

mod load;
mod race;
