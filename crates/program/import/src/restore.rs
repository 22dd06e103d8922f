//! Writes one bucket or prefix of a backup into a running cluster, as `entangle bucket restore` does.
//!
//! The backup is one more source of the import. Each version keeps its date and ETag, records its ID in the backup, and names the
//! version that it must follow. So the target shows exactly how far an earlier run came, and no write covers a client's object.
//! The backup is decrypted here, and the cluster never sees its key.
//!
//! Only an administrator may import. Any other caller runs the same plans with *plain* writes: conditional S3 requests, which the
//! cluster authorizes like those of any client. They record no origin, so such a run covers only objects that it has written itself.
//!
//! | module | job |
//! | --- | --- |
//! | `contents` | what the backup holds, and the KMS keys that it needs |
//! | `destination` | whether the bucket may be used; its creation and its tag |
//! | `listing` | the target's keys, for plain writes |
//! | `plan` | what a key needs; no IO |
//! | `replay`, `outcome`, `remedy` | carries out the plans; their results; the commands that finish a key |
//! | `transfer`, `headers` | the write of one version |
//! | `target`, `error` | requests to the cluster; why a run stops |

mod contents;
mod destination;
mod error;
mod headers;
mod listing;
mod outcome;
mod plan;
mod remedy;
mod replay;
mod target;
mod transfer;

pub use contents::Contents;
pub use destination::{Destination, Found, Options};
pub use error::RestoreError;
pub use outcome::{Outcome, Reason};
pub use replay::run;
pub use target::{Observer, Target};
