//! What operations work with: the running command, the reasons to stop it, and the changes to rows that several operations share.

pub(crate) mod bodies;
pub(crate) mod fact;
pub(crate) mod record;
mod run;
mod stop;
pub(crate) mod versions;

pub(crate) use run::{Run, SharedRows, bucket_row, serving_row};
pub(crate) use stop::Stop;
