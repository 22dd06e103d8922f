//! Integration tests of the consensus core: transcripts, scripted scenarios and random schedules.
#![allow(clippy::unwrap_used)]

// Test support.
mod cycle;
mod epochs;
mod group;
mod looks;
mod script;
mod story;
mod world;

// Tests.
mod adversary;
mod allocations;
mod epoch_trims;
mod format;
mod hedges;
mod lease_passes;
mod lease_rules;
mod leases;
mod properties;
mod reconfig;
mod reconfig_scenes;
mod reconfigs;
mod replicas;
mod restore;
mod stated;
mod transcripts;
mod vouching;
mod vouching_epochs;
