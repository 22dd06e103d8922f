//! The S3 operations, implemented on the `s3s` crate. `docs/s3.md` is the reference.
//!
//! `service.rs` lists the operations and checks access before each one. Most other modules implement a group of operations as methods
//! of [`S3Api`], and all writes go through `write.rs`.

mod accepted;
mod acls;
mod attributes;
mod authorization;
mod buckets;
mod call;
mod checksums;
mod condition_values;
mod conditions;
mod configuration;
mod convert;
mod copy;
mod copy_bytes;
mod copy_source;
mod cors;
mod customer_keys;
mod delegate;
mod delegated;
mod delete;
mod encryption;
pub mod form;
mod freshness;
pub mod fuzz;
mod get;
mod group_calls;
mod headers;
mod history;
mod kms;
mod lifecycle;
pub mod limits;
mod list;
mod list_entries;
mod listed_metadata;
mod listen;
mod locations;
mod locks;
mod multipart;
mod notifications;
mod object_headers;
mod permissions;
mod prefetch;
mod put;
mod quota;
mod retries;
mod service;
mod shard_pages;
mod simple;
mod sink;
pub mod site;
mod state;
mod storage_class;
mod stored_names;
mod tags;
mod transaction;
mod transaction_access;
mod unimplemented;
mod uploads;
mod versions;
mod website;
mod write;

pub use convert::scheme;
pub use simple::SimpleRequest;
pub use state::{S3Api, S3Config};
