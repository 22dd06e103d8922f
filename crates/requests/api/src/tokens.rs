//! Tokens with restrictions, and the gateways that use them. Since 0.5.0.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::cluster::{Token, TokenRequest};
use crate::mesh::ConnectedGateway;

/// The body of `POST tokens`, with the fields that older releases refuse. Build it from a [`TokenRequest`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewToken {
    /// The role, the group and the address.
    #[serde(flatten)]
    pub request: TokenRequest,
    /// Seconds until the token expires, instead of `days`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_s: Option<NonZeroU32>,
    /// For a gateway token: members refuse administration through its gateways. Needs cluster version 8.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub data_only: bool,
    /// For a join token: the fingerprint of the only node that it admits. Needs cluster version 8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

impl From<TokenRequest> for NewToken {
    fn from(request: TokenRequest) -> Self {
        Self { request, ..Self::default() }
    }
}

/// The response of `POST tokens`, with the token's restrictions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IssuedToken {
    /// The token, its ID and its expiry.
    #[serde(flatten)]
    pub issued: Token,
    /// Whether it is a gateway token that allows no administration.
    #[serde(default)]
    pub data_only: bool,
    /// The only node that it admits.
    pub fingerprint: Option<String>,
}

impl From<Token> for IssuedToken {
    fn from(issued: Token) -> Self {
        Self { issued, data_only: false, fingerprint: None }
    }
}

/// The response of `GET gateways`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gateways {
    /// The gateways that are connected to the node.
    pub gateways: Vec<Gateway>,
}

/// A connected gateway, and what its token allows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gateway {
    /// Its address and the ID of its token.
    #[serde(flatten)]
    pub connected: ConnectedGateway,
    /// Whether its token rules out administration.
    pub data_only: bool,
}

impl Gateway {
    /// Describes a gateway.
    #[must_use]
    pub fn new(connected: ConnectedGateway, data_only: bool) -> Self {
        Self { connected, data_only }
    }
}
