//! Integration tests of `node`: real data directories, and groups of nodes linked inside one process.
#![allow(clippy::unwrap_used)]
#![recursion_limit = "256"]

// Test support.
mod cloud;
mod filled;
mod health_world;

// Tests.
mod admission;
mod arbiters;
mod autopilot;
mod backup;
mod batches;
mod catch_up;
mod collection;
mod cosigned;
mod disks;
mod distance;
mod duty;
mod echo;
mod encryption;
mod erase;
mod evidence;
mod folders_of_members;
mod fresh;
mod group;
mod health;
mod health_truth;
mod hedging;
mod history;
mod homes;
mod in_flight;
mod lag;
mod leases;
mod lifecycle;
mod listings;
mod members;
mod mesh;
mod node;
mod packs;
#[cfg(feature = "raft")]
mod raft;
mod ranges;
mod recovery_with_arbiters;
mod repair;
mod repository;
mod rescue;
mod rescue_undecided;
mod retries;
mod rollback;
mod shards;
mod shards_on_disks;
mod sites;
mod space;
mod storage;
mod storage_removal;
mod tamper;
mod transactions;
mod usage;
mod vault_links;
mod vault_markers;
mod vault_upkeep;
mod verify;
mod watch;
