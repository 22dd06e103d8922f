//! Who connects to members: a gateway with its token, or a node of another group with its certificate.

use std::net::SocketAddr;

use mesh::links::Clock;
use mesh::links::gateway::{GatewayLink, LinkError};
use mesh::links::group::{Dialled, GroupDialer, TrustVersion};
use mesh::links::identity::Token;
use types::{GroupId, ReplicaId};

pub(super) enum Caller {
    Gateway(Token),
    Node { dialer: GroupDialer, own: ReplicaId, to: GroupId },
}

impl Caller {
    pub(super) async fn dial(&self, address: SocketAddr) -> Result<Dialled, LinkError> {
        match self {
            Self::Gateway(token) => {
                let (link, control) = GatewayLink::dial(token, address, &Clock::system()).await?;
                Ok(Dialled { link, control, trust: TrustVersion::default() })
            }
            Self::Node { dialer, to, .. } => dialer.dial(*to, address).await,
        }
    }

    /// Waits until `link` should be replaced, and returns its successor.
    pub(super) async fn replacement(&self, link: &GatewayLink, trust: TrustVersion) -> Dialled {
        match self {
            Self::Gateway(token) => {
                let (link, control) = link.replacement(token, &Clock::system()).await;
                Dialled { link, control, trust }
            }
            Self::Node { dialer, to, .. } => dialer.replacement(*to, link, trust).await,
        }
    }
}
