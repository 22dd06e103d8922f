//! The crate `replica`, and the functions for it that need a node's settings or random numbers.

pub(crate) mod command;

pub use ::replica::*;

use crate::config::NodeConfig;

pub(crate) fn stagger_of(config: &NodeConfig) -> stagger::Stagger {
    config.group.as_ref().map(|group| stagger::Stagger::of(group.replica)).unwrap_or_default()
}
