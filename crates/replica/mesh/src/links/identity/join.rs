//! The join: a newcomer shows its token, the authority's keeper gives it a certificate. `docs/internals/formats/mesh.md`, joining.

use std::net::SocketAddr;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use rustls_pki_types::CertificateDer;
use types::limits::{MESH_ADDRESSES_MAX, MESH_CERTIFICATE_LEN_MAX, MESH_WELCOME_LEN_MAX};
use zeroize::Zeroizing;

use super::join_key::JoinKey;
use super::keypair::{Key, PublicKey};
use super::node::Identity;
use super::token::{Ticket, Token};
use super::{IdentityError, JoinError, Welcome, certificate, names, tls};
use crate::links::clock::Clock;
use crate::links::connect::{ConnectError, Connector, Target};
use crate::links::frame::Kind;
use crate::links::refusal::{Refusal, RefusalKind, truncate_reason};
use crate::links::stream::{Outgoing, frames};
use crate::links::transport;
use crate::links::version::Versions;

/// How long a member may take to respond to a join request, beyond a few round trips.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The limit for each step of connecting.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(9);
/// How long the closing packet is given to leave. Draining the connection would take nine round trips.
const CLOSE_WAIT: Duration = Duration::from_secs(1);
/// How long a newcomer goes on asking a cluster that can take nobody in now: one that has changed its members or started a moment
/// ago soon can.
const BUSY_WAIT: Duration = Duration::from_secs(20);
/// Between two such questions.
const BUSY_PAUSE: Duration = Duration::from_millis(250);
/// A node of another group may send a newcomer to the root, and the root to the token's group.
const REDIRECTS_MAX: usize = 2;

/// What a newcomer asks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::links) struct JoinRequest {
    pub(in crate::links) versions: Versions,
    pub(in crate::links) ticket: Ticket,
    pub(in crate::links) name: String,
    pub(in crate::links) introduction: Bytes,
}

impl JoinRequest {
    pub(in crate::links) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u16(self.versions.min);
        out.put_u16(self.versions.max);
        out.put_slice(self.ticket.as_bytes());
        out.put_u8(u8::try_from(self.name.len()).expect("a node's name has at most 63 bytes"));
        out.put_slice(self.name.as_bytes());
        out.put_slice(&self.introduction);
        out.freeze()
    }

    pub(in crate::links) fn decode(mut bytes: Bytes) -> Option<Self> {
        let versions = Versions { min: bytes.try_get_u16().ok()?, max: bytes.try_get_u16().ok()? };
        let mut ticket = Zeroizing::new([0; Ticket::LEN]);
        bytes.try_copy_to_slice(ticket.as_mut_slice()).ok()?;
        let ticket = Ticket::from_bytes(ticket);
        let len = usize::from(bytes.try_get_u8().ok()?);
        let name = take(&mut bytes, len).and_then(|name| String::from_utf8(name.into()).ok())?;
        (bytes.len() <= MESH_WELCOME_LEN_MAX).then_some(Self { versions, ticket, name, introduction: bytes })
    }
}

/// What it is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::links) enum JoinAnswer {
    /// Its certificate, its authority's, and what the cluster says to newcomers.
    Admitted { certificate: Bytes, authority: Bytes, welcome: Bytes },
    /// Why not.
    Refused(RefusalKind, String),
}

impl JoinAnswer {
    pub(in crate::links) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            Self::Admitted { certificate, authority, welcome } => {
                out.put_u16(0);
                for part in [certificate, authority] {
                    out.put_u16(u16::try_from(part.len()).expect("MESH_CERTIFICATE_LEN_MAX is below 64 KiB"));
                    out.put_slice(part);
                }
                out.put_slice(welcome);
            }
            Self::Refused(kind, reason) => {
                out.put_u16(u16::try_from(kind.code()).expect("codes are small"));
                out.put_slice(truncate_reason(reason).as_bytes());
            }
        }
        out.freeze()
    }

    pub(in crate::links) fn decode(mut bytes: Bytes) -> Option<Self> {
        let code = bytes.try_get_u16().ok()?;
        if code != 0 {
            let reason = String::from_utf8_lossy(&bytes).into_owned();
            return Some(Self::Refused(RefusalKind::from_code(u64::from(code)), reason));
        }
        let mut part = || {
            let len = usize::from(bytes.try_get_u16().ok()?);
            take(&mut bytes, len).filter(|part| part.len() <= MESH_CERTIFICATE_LEN_MAX)
        };
        let (certificate, authority) = (part()?, part()?);
        (bytes.len() <= MESH_WELCOME_LEN_MAX).then_some(Self::Admitted { certificate, authority, welcome: bytes })
    }
}

fn take(bytes: &mut Bytes, len: usize) -> Option<Bytes> {
    (bytes.len() >= len).then(|| bytes.split_to(len))
}

/// Joins a cluster: with a fresh key, dials the token's addresses in turn until one gives a certificate. The server is known
/// by the token's pin. Where the cluster is busy, it is asked again for a while. `introduction` is given to the user of the
/// endpoint that lets the newcomer in ([`crate::links::Event::Joined`]); at most [`types::limits::MESH_WELCOME_LEN_MAX`] bytes.
///
/// # Errors
/// When the cluster refuses (an unknown, used or expired token), or is not to be reached.
pub async fn join(token: &Token, name: &str, introduction: Bytes, clock: &Clock) -> Result<Welcome, JoinError> {
    join_with_key(token, None, name, introduction, clock).await
}

/// Like [`join`], with the key that the token is bound to.
#[boxed]
pub async fn join_with_key(
    token: &Token,
    key: Option<JoinKey>,
    name: &str,
    introduction: Bytes,
    clock: &Clock,
) -> Result<Welcome, JoinError> {
    if !names::is_name(name) {
        return Err(JoinError::Unusable(format!(
            "`{name}` cannot be a node's name: it has 1 to 63 lower-case letters, digits and hyphens"
        )));
    }
    if introduction.len() > MESH_WELCOME_LEN_MAX {
        return Err(JoinError::Unusable(format!("an introduction has at most {MESH_WELCOME_LEN_MAX} bytes")));
    }
    if clock.now_s() > token.expires_s() {
        let reason = RefusalKind::TokenExpired.to_string();
        return Err(JoinError::Refused(Refusal { kind: RefusalKind::TokenExpired, reason, by_peer: false }));
    }
    let newcomer = Newcomer { token, name, introduction, clock, key: key.map_or_else(Key::generate, |key| key.0) };
    let begun = tokio::time::Instant::now();
    loop {
        match newcomer.try_group().await {
            Ok((answer, address)) => return newcomer.accept(answer, address),
            Err(JoinError::Refused(refused)) if refused.kind == RefusalKind::Busy && begun.elapsed() < BUSY_WAIT => {
                tracing::info!(reason = refused.reason, "the cluster cannot admit this node yet; trying again");
                tokio::time::sleep(BUSY_PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// A newcomer on its way in. The key is the same at every address and each time, so that an answer that was lost can be asked for again.
struct Newcomer<'a> {
    token: &'a Token,
    name: &'a str,
    introduction: Bytes,
    clock: &'a Clock,
    key: Key,
}

impl Newcomer<'_> {
    /// Tries the token's addresses, and then those of the token's group if a node of another group names them.
    async fn try_group(&self) -> Result<(JoinAnswer, SocketAddr), JoinError> {
        let (mut addresses, mut redirects) = (self.token.addresses.clone(), 0);
        let tried = loop {
            match self.try_addresses(&addresses).await {
                Err(JoinError::Refused(Refusal { kind: RefusalKind::Elsewhere, reason, .. })) => {
                    addresses = reason.split_whitespace().take(MESH_ADDRESSES_MAX).map(str::to_owned).collect();
                    redirects += 1;
                    if redirects > REDIRECTS_MAX {
                        break reason;
                    }
                }
                Err(JoinError::Unreachable(tried)) if redirects > 0 => break tried,
                answered => return answered,
            }
        };
        // The group's first node may have been admitted a moment ago, and still be starting.
        let reason = format!("no member of group {} responds ({tried})", self.token.group);
        Err(JoinError::Refused(Refusal::ours(RefusalKind::Busy, reason)))
    }

    async fn try_addresses(&self, addresses: &[String]) -> Result<(JoinAnswer, SocketAddr), JoinError> {
        let mut troubles = Vec::new();
        let mut refusal = None;
        for address in addresses {
            let resolved = match tokio::net::lookup_host(address).await {
                Ok(resolved) => resolved.collect(),
                Err(error) => {
                    troubles.push(format!("{address}: {error}"));
                    Vec::new()
                }
            };
            for resolved in resolved {
                match Box::pin(self.ask(resolved)).await {
                    Ok(admitted) => return Ok(admitted),
                    Err(Trouble::Refused(refused)) if refused.is_final() || refused.kind == RefusalKind::Elsewhere => {
                        return Err(JoinError::Refused(refused));
                    }
                    // Who cannot let anybody in says nothing about why another did not.
                    Err(Trouble::Refused(refused)) if refused.kind == RefusalKind::NoAuthority => {
                        refusal.get_or_insert(refused);
                    }
                    Err(Trouble::Refused(refused)) => refusal = Some(refused),
                    Err(Trouble::Other(trouble)) => troubles.push(format!("{address}: {trouble}")),
                }
            }
        }
        match refusal {
            Some(refused) => Err(JoinError::Refused(refused)),
            None => Err(JoinError::Unreachable(troubles.join("; "))),
        }
    }

    async fn ask(&self, address: SocketAddr) -> Result<(JoinAnswer, SocketAddr), Trouble> {
        let other = |error: &dyn std::fmt::Display| Trouble::Other(error.to_string());
        let shown = certificate::sign_newcomer(&self.key, self.token.cluster, self.clock.now_s())
            .map_err(|error| other(&error))?;
        let tls = tls::newcomer(self.token, (shown, self.key.to_pkcs8()), self.clock).map_err(|error| other(&error))?;
        let connector = Connector::client(address, TIMEOUT).map_err(|error| other(&error))?;
        let (name, config) = (names::newcomer_name(self.token.cluster), transport::client_config(tls, TIMEOUT));
        let connection =
            connector.connect(&Target { address, name, in_tunnel: None, config, timeout: HANDSHAKE_TIMEOUT }).await?;
        let answer = tokio::time::timeout(TIMEOUT + 3 * connection.rtt(), self.exchange(&connection)).await;
        let answer = answer.map_err(|_| Trouble::Other("no response".to_owned()))?;
        let answer = match (answer, connection.close_reason()) {
            (None, Some(error)) => Err(ConnectError::from(&error).into()),
            (None, None) => Err(Trouble::Other("the response was interrupted".to_owned())),
            (Some(JoinAnswer::Refused(kind, reason)), _) => {
                Err(Trouble::Refused(Refusal { kind, reason, by_peer: true }))
            }
            (Some(admitted), _) => Ok((admitted, address)),
        };
        connection.close(RefusalKind::Closing.wire_code(), b"done");
        let _ = tokio::time::timeout(CLOSE_WAIT, connector.quinn.wait_idle()).await;
        answer
    }

    async fn exchange(&self, connection: &quinn::Connection) -> Option<JoinAnswer> {
        let (send, receive) = connection.open_bi().await.ok()?;
        let request = JoinRequest {
            versions: Versions::CURRENT,
            ticket: self.token.ticket.clone(),
            name: self.name.to_owned(),
            introduction: self.introduction.clone(),
        };
        let mut send = Outgoing::new(send);
        send.write(Kind::Join, request.encode()).await.ok()?;
        let _ = send.finish();
        let answer = frames(receive).expect(&[Kind::Joined]).await;
        if answer.is_err() && connection.close_reason().is_none() {
            // the reason may be right behind the end of the stream
            let _ = tokio::time::timeout(Duration::from_millis(500), connection.closed()).await;
        }
        answer.ok().and_then(|(_, bytes)| JoinAnswer::decode(bytes))
    }

    fn accept(self, answer: JoinAnswer, address: SocketAddr) -> Result<Welcome, JoinError> {
        let JoinAnswer::Admitted { certificate, authority, welcome } = answer else {
            return Err(JoinError::Unreachable("the response is invalid".to_owned()));
        };
        let authority = CertificateDer::from(authority.to_vec());
        let is_pinned = certificate::key_of(&authority).is_some_and(|key| certificate::pin(key) == self.token.pin);
        let identity = Identity::new(self.key, CertificateDer::from(certificate.to_vec()), authority)
            .and_then(|identity| {
                let fits = is_pinned && identity.cluster() == self.token.cluster && identity.name() == self.name;
                if fits { Ok(identity) } else { Err(IdentityError::Unusable("it is not for this node".to_owned())) }
            })
            .map_err(|error| JoinError::Unusable(format!("the cluster returned an invalid certificate: {error}")))?;
        Ok(Welcome { identity, welcome, address })
    }
}

/// Why one address did not let the newcomer in.
enum Trouble {
    Refused(Refusal),
    Other(String),
}

impl From<ConnectError> for Trouble {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Refused(refusal) => Self::Refused(refusal),
            other => Self::Other(other.to_string()),
        }
    }
}

/// The newcomer's key: the one that it proved in the handshake.
pub(in crate::links) fn newcomer_key(connection: &quinn::Connection) -> Option<PublicKey> {
    transport::peer_certificate(connection).and_then(|shown| certificate::key_of(&shown))
}
