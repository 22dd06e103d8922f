//! The built binary, as its users meet it: one test program, so that it links once.
#![allow(clippy::unwrap_used)]

mod relay;
mod support;

mod access_check;
mod addresses;
mod autopilot;
mod backup;
mod backup_faults;
mod balancer;
mod bench;
mod client_calls;
mod clocks;
mod cluster;
mod command_line;
mod compatibility;
mod demo;
mod departure;
mod disks;
mod drill;
mod erase;
mod evidence;
mod exit_codes;
mod folders;
mod gateways;
mod groups;
mod guide;
mod identity;
mod import;
mod inputs;
mod keys;
mod limits;
mod links;
mod refusals;
mod replace;
mod rescue;
mod responses;
mod restore_bucket;
mod rotation;
mod salvage;
mod serving;
mod snapshots;
mod tcp_fallback;
mod variables;
mod watch;
mod witness;
