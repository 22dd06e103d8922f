//! The stateless gateway that `entangle gateway` runs: it accepts S3 clients, and forwards their requests to members: small ones in
//! batches, others on streams of their own. It holds no access keys and makes no access decisions. `docs/https.md#gateways` is the manual.
//!
//! | part | module |
//! | --- | --- |
//! | binding, serving and draining | `ports` |
//! | one request: admission and the response | `exchange` |
//! | the choice of a member, and failover | `forward` |
//! | the routes of buckets in other groups, and the members of those groups | `routes`, `groups` |
//! | the same hop for a node that forwards to another group | `hop` |
//! | batches of small requests | `batches` |
//! | request bodies that can be sent again | `replay` |
//! | large bodies that members delegate to the gateway | `transfer` |
//! | admission, and the load figures for autoscaling | `load` |
//! | the admin port | `admin` |

mod admin;
#[doc(hidden)]
pub mod batches;
mod exchange;
mod forward;
mod groups;
mod hop;
#[doc(hidden)]
pub mod load;
mod members;
mod ports;
mod replay;
mod routes;
mod state;
mod transfer;

pub use hop::{Delivery, Forwarder};
pub use members::{Groups, MemberLink, MemberStatus, Members};
pub use ports::Gateway;
pub use s3wire::batch::VERSION as BATCH_VERSION;
pub use s3wire::delegation::Duplex;
pub use serving::{BindError, TlsConfig, TrustedProxies};
pub use state::GatewayConfig;
