//! Moves the work on large bodies from a member to the stateless gateway that forwarded the request.
//!
//! The member authenticates, authorizes and orders the request as usual. When it reaches the body, it waits for a second stream from
//! the gateway, the *channel*, and sends a job on it (`docs/internals/formats/gateway.md`). The gateway's side is in `gateway::transfer`, and
//! the member's in `s3::delegated`.

mod channel;
mod rendezvous;

pub use channel::{
    Broken, CHANNEL_MARK, Channel, Destination, DownloadCall, Duplex, Failure, Job, Offer, Received, Segment,
    StoredBytes, UploadCall, UploadJob,
};
pub use rendezvous::{Delegate, Rendezvous};
