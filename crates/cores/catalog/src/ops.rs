//! What each operation does. All of them decide first and change rows afterwards: whoever is refused has
//! changed nothing.

mod archive;
mod attributes;
pub(crate) mod autopilot;
pub(crate) mod bucket;
pub(crate) mod cluster;
pub(crate) mod complete;
pub(crate) mod configure;
pub(crate) mod copy;
pub(crate) mod erase;
pub(crate) mod groups;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod import;
mod inherit;
mod lifecycle;
pub(crate) mod new_bucket;
mod new_task;
pub(crate) mod notify;
pub(crate) mod object;
pub(crate) mod operate;
mod outbox;
pub(crate) mod replication;
mod retained;
mod routes;
pub(crate) mod standing;
pub(crate) mod storage;
pub(crate) mod transaction;
mod unsettled;
pub(crate) mod upload;
