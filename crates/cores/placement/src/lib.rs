//! Decides where the chunks of large bodies belong, what a layout tolerates, and what the free space allows. `node` collects
//! the facts and performs the decisions. This crate does no IO.

pub mod balance;
pub mod census;
pub mod guard;
pub mod health;
pub mod holders;
pub mod layout;
mod mutant;
pub mod pace;
pub mod piece;
pub mod policy;
pub mod queue;
mod ranking;
pub mod regions;
pub mod removal;
pub mod repair;
#[cfg(test)]
mod simulation;
pub mod sites;
pub mod space;
pub mod stripe;
pub mod survival;
pub mod tolerance;
pub mod write;
