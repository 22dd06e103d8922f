//! Certificate renewal. A node with the CA signs its own new certificate; a node without it asks a linked peer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rustls_pki_types::CertificateDer;

use super::credentials::Credentials;
use super::event::Event;
use super::frame::Kind;
use super::identity::{Identity, Member, validity};
use super::link::Link;
use super::link_state::{DownReason, LinkState};
use super::refusal::{Refusal, RefusalKind, truncate_reason};
use super::shared::Shared;
use super::stream::{Outgoing, StreamError, frames};
use super::transport;

/// The longest time between two checks of the certificate. It bounds how long a node stays locked out after its clock has
/// been corrected.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Renews the certificate whenever it is due, until the endpoint closes.
pub(super) async fn run(shared: Arc<Shared>) {
    let retry_interval = shared.config.certificate_check_interval;
    let check = async {
        loop {
            let own = shared.credentials.identity();
            let has_failed = own.is_due(shared.config.clock.now_s()) && !renew(&shared, &own).await;
            tokio::time::sleep(if has_failed { retry_interval } else { retry_interval.min(CHECK_INTERVAL_MAX) }).await;
        }
    };
    shared.closing.run_until_cancelled(check).await;
}

/// Returns whether the node has a new certificate.
async fn renew(shared: &Arc<Shared>, own: &Identity) -> bool {
    let renewed = match shared.credentials.authority() {
        Some(authority) => {
            authority.renew(own.member(), shared.config.clock.now_s()).map_err(|error| error.to_string())
        }
        None => ask_peers(shared).await,
    };
    // the disk is asked: not on a thread that serves the network
    let used = match renewed {
        Ok(certificate) => {
            let shared = shared.clone();
            let keep = move || {
                let _changing = shared.credentials.changing.lock();
                let identity = shared.credentials.identity().renewed(certificate).map_err(|error| error.to_string())?;
                shared
                    .replace_identity(identity.clone(), shared.credentials.authority())
                    .map_err(|error| error.to_string())?;
                Ok(identity)
            };
            tokio::task::spawn_blocking(keep).await.unwrap_or_else(|error| Err(error.to_string()))
        }
        Err(reason) => Err(reason),
    };
    match used {
        Ok(identity) => {
            tracing::info!(expires_s = identity.expires_s(), "this node's certificate was renewed");
            for link in shared.peers.links() {
                show_certificate(&shared.credentials, &link.inner);
            }
            shared.emit(Event::Renewed { expires_s: identity.expires_s() }).await;
            true
        }
        Err(reason) => {
            tracing::warn!(reason, expires_s = own.expires_s(), "this node's certificate was not renewed");
            false
        }
    }
}

/// Asks one peer after the other.
async fn ask_peers(shared: &Shared) -> Result<CertificateDer<'static>, String> {
    let mut reasons = Vec::new();
    for link in shared.peers.links() {
        match tokio::time::timeout(shared.config.handshake_timeout, ask(&link)).await {
            Ok(Ok(certificate)) if is_valid(&certificate, shared.config.clock.now_s()) => return Ok(certificate),
            // Without the CA and without a link, this node could never replace such a certificate.
            Ok(Ok(_)) => reasons.push(format!("replica {}: its clock differs from this node's", link.peer())),
            Ok(Err(reason)) => reasons.push(format!("replica {}: {reason}", link.peer())),
            Err(_) => reasons.push(format!("replica {}: no response", link.peer())),
        }
    }
    Err(if reasons.is_empty() { "no link is up to ask for it".to_owned() } else { reasons.join("; ") })
}

fn is_valid(certificate: &[u8], now_s: u64) -> bool {
    validity(certificate).is_some_and(|(from_s, until_s)| (from_s..=until_s).contains(&now_s))
}

async fn ask(link: &Link) -> Result<CertificateDer<'static>, String> {
    let asked = async {
        let connection = link.inner.connection().map_err(|_| StreamError::GivenUp)?;
        let (send, receive) = connection.open_bi().await?;
        let mut send = Outgoing::new(send);
        send.write(Kind::Renew, Bytes::new()).await?;
        send.finish()?;
        frames(receive).expect(&[Kind::Renewed, Kind::AnswerFailed]).await
    };
    match asked.await.map_err(|error: StreamError| error.to_string())? {
        (Kind::Renewed, certificate) => Ok(CertificateDer::from(certificate.to_vec())),
        (_, reason) => Err(String::from_utf8_lossy(&reason).into_owned()),
    }
}

/// After a CA rotation: shows the peer this node's certificate, and closes the link unless an accepted CA has certified the peer.
pub(super) fn check_trust(credentials: &Credentials, inner: &LinkState) {
    let version = credentials.trust_version.load(Ordering::SeqCst);
    if inner.trust_version.swap(version, Ordering::Relaxed) == version {
        return;
    }
    let own = credentials.identity();
    let first = || transport::peer_certificate(&inner.connection().ok()?);
    let shown = inner.newest_certificate.lock().clone().or_else(first);
    if shown.is_some_and(|shown| super::identity::member_of_link(&own, &shown).is_ok()) {
        show_certificate(credentials, inner);
    } else {
        let reason = "the peer's certificate is of a CA that was replaced".to_owned();
        inner.close(DownReason::Refused(Refusal::ours(RefusalKind::Certificate, reason)));
    }
}

/// Sends the peer a current certificate for the key of the link's handshake; the peer accepts no other key. If a rotation has
/// replaced that key, its certificate is made for this link alone, so that a copy of the key stays useless.
fn show_certificate(credentials: &Credentials, inner: &LinkState) {
    let own = credentials.identity();
    let certificate = if inner.own_key == own.member().key {
        own.chain().into_iter().next()
    } else {
        let member = Member { key: inner.own_key, ..own.member().clone() };
        credentials.authority().and_then(|authority| authority.renew(&member, credentials.clock.now_s()).ok())
    };
    // Without one, the peer closes the link once it no longer accepts the last, and the nodes connect again.
    if let Some(certificate) = certificate {
        inner.urgent.push(Kind::Certificate, None, Bytes::copy_from_slice(&certificate));
    }
}

/// Issues a new certificate for the key and names that a peer proved in the handshake, or returns the reason for refusing.
pub(super) fn issue_for_peer(credentials: &Credentials, inner: &LinkState) -> Result<Bytes, Bytes> {
    let refuse = |reason: &str| Bytes::copy_from_slice(truncate_reason(reason).as_bytes());
    let Some(authority) = credentials.authority() else {
        return Err(refuse("this node does not have the cluster's CA"));
    };
    let now_s = credentials.clock.now_s();
    let connection = inner.connection().map_err(|error| refuse(&error.to_string()))?;
    let shown = transport::peer_certificate(&connection).ok_or_else(|| refuse("no certificate was presented"))?;
    // what was shown in the handshake may have been renewed since, and have expired: the link knows
    if now_s > inner.certificate_expires_s.load(Ordering::Relaxed) {
        return Err(refuse("the certificate has expired: join again"));
    }
    // A certificate of the CA that a rotation replaces must not be exchanged for one of the new CA.
    let own = credentials.identity().also_accepting(None);
    let member = super::identity::member_of_link(&own, &shown).map_err(|fault| refuse(&fault.to_string()))?;
    let renewed = authority.renew(&member, now_s).map_err(|error| refuse(&error.to_string()))?;
    tracing::info!(peer = %inner.peer, "a peer's certificate was renewed");
    Ok(Bytes::copy_from_slice(&renewed))
}
