//! Tests of the autopilot, from requests at the observers to the plan at the followers.
#![allow(clippy::unwrap_used)]

mod bursts;
mod cluster;

mod decisions;
mod latency;
mod learner;
mod limits;
mod slow_members;
