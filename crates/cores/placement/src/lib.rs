//! Decides where the chunks of large bodies belong, what a layout tolerates, and what the free space allows. `node` collects
//! the facts and performs the decisions. This crate does no IO.

pub mod layout;
pub mod sites;
pub mod space;
pub mod survival;
