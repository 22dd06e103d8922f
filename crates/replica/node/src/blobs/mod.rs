//! Large bodies. A body is split into chunks, and each chunk is stored on several members, as copies or shards, or in
//! the external vaults of its bucket, before a command that refers to it takes effect.
//!
//! `handle.rs` defines [`Blobs`] from modules that hold state and do not know it. The others add its operations.

mod admission;
pub(crate) mod backup;
mod chunks;
mod doubts;
mod erased;
mod failures;
mod fence;
pub(crate) mod fetch;
mod filling;
mod grant;
mod handle;
pub(crate) mod health;
mod hedging;
mod histories;
mod hit_rates;
pub(crate) mod holders;
pub(crate) mod in_flight;
pub(crate) mod metadata;
mod moved;
pub(crate) mod observed;
pub(crate) mod pins;
mod placed;
mod pushing;
mod rebuild;
pub(crate) mod records;
pub(crate) mod released;
pub(crate) mod renew;
pub(crate) mod roster;
pub(crate) mod shards;
pub(crate) mod space;
pub(crate) mod space_report;
pub(crate) mod store;
mod successor;
mod surplus;
pub(crate) mod topology;
mod unconfirmed;
mod unlisted;
pub(crate) mod vaults;
pub(crate) mod writer;

pub(crate) use chunks::ChunkError;
pub(crate) use handle::{Blobs, Catalog};
