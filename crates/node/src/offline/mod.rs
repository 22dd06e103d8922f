//! Tools that work on the data directory of a stopped node.

pub mod backup;
pub mod progress;
pub mod rescue;
pub mod salvage;
pub mod verify;
