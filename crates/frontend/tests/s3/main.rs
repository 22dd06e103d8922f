//! S3 tests against real nodes on real ports.
#![allow(clippy::unwrap_used)]

mod access;
mod access_check;
mod accounting;
mod acls;
mod batches;
mod bodies;
mod buckets;
mod checksums;
mod client;
#[path = "../../../node/tests/cluster/mod.rs"]
mod cluster;
#[path = "../../../node/tests/common/mod.rs"]
mod common;
mod console;
mod cors;
mod customer_keys;
mod delegation;
mod encryption;
mod error_fields;
mod forms;
mod gateway;
mod group;
mod habits;
mod hosts;
mod identities;
mod key_lifecycle;
mod lifecycle;
mod listen;
mod listing;
mod locks;
mod matrix;
mod minio;
mod multipart;
mod native;
mod native_objects;
mod no_quorum;
mod objects;
mod parsers;
mod policies;
mod policy_callers;
mod policy_edges;
mod ports;
mod principals;
mod proxies;
mod published_policies;
mod refusals;
mod server;
mod settings;
mod signatures;
mod sts;
mod tags;
mod tolerance;
mod transactions;
mod versions;
mod watch;
