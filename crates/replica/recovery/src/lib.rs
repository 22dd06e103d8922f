//! Backup, restore, verification and rescue. A running member needs none of this code.
//!
//! [`repository`] takes online backups through [`node::export`], and restores them. The other modules work on the data directory
//! of a stopped node, through [`node::stopped`].

pub mod backup;
mod printable;
pub mod progress;
pub mod repository;
pub mod rescue;
pub mod salvage;
mod takeover;
pub mod verify;
mod walk;

pub use takeover::NodeRefused;
