//! Integration tests of the simulator: fixed seeds, mutants, latency bounds and exhaustive scenes.
#![allow(clippy::unwrap_used)]

mod attacks;
mod autopilot;
mod bodies;
mod catch_up;
mod clocks;
mod clones;
mod exchange;
mod group;
mod holders;
mod lag;
mod late;
mod latency;
mod leases;
mod mutants;
mod overload;
mod reconfigs;
mod scenes;
mod schedules;
mod seeds;
mod slow;
mod traffic;
mod witnesses;
