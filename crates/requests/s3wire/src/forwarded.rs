//! The headers with which a stateless gateway and a member annotate a forwarded request and its response.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use http::{Extensions, HeaderName, HeaderValue};
use parking_lot::Mutex;

use crate::delegation::Offer;

/// Carries [`Forwarded`]. It has no meaning on a member's own S3 port.
pub const FORWARDED: HeaderName = HeaderName::from_static("entangle-forwarded");

/// Carries [`Arrived`] with a write, in milliseconds of the clock in the member's heartbeats.
pub const ARRIVED: HeaderName = HeaderName::from_static("entangle-arrived");

/// Marks a response to a request that the member has not looked at, so that another member may serve it.
pub const UNSERVED: HeaderName = HeaderName::from_static("entangle-unserved");

/// Replaces `Content-Length` in a response whose body the gateway reads itself.
pub const DELEGATED: HeaderName = HeaderName::from_static("entangle-delegated");

/// Among the extensions of a request from a gateway whose token allows no administration.
#[derive(Clone, Copy, Debug)]
pub struct DataOnlyToken;

/// When a request reached the first gateway or node. It is among the extensions of a forwarded write.
#[derive(Clone, Copy, Debug)]
pub struct Arrived(pub Instant);

impl Arrived {
    /// The arrival of a request that has been delayed for so long.
    #[must_use]
    pub fn ago(delay: Duration) -> Self {
        let now = Instant::now();
        Self(now.checked_sub(delay).unwrap_or(now))
    }

    /// For how long the request with these extensions has been on its way; zero if it has no date.
    #[must_use]
    pub fn elapsed(extensions: &Extensions) -> Duration {
        extensions.get::<Self>().map_or(Duration::ZERO, |arrived| arrived.0.elapsed())
    }
}

/// Tells the requests in progress when a member has received nothing from a gateway or a node. The requests that began
/// since the last silence share one cell, which the next silence fills.
#[derive(Clone, Debug, Default)]
pub struct LinkSilence(Arc<Mutex<Arc<OnceLock<Instant>>>>);

impl LinkSilence {
    /// Notes that the link has been silent from `since` until now.
    pub fn note(&self, since: Instant) {
        std::mem::take(&mut *self.0.lock()).get_or_init(|| since);
    }

    /// For a request whose head has just crossed the link.
    #[must_use]
    pub fn watch(&self) -> SilenceWatch {
        SilenceWatch { silent_since: self.0.lock().clone(), began: Instant::now() }
    }
}

/// Among the extensions of a forwarded write with a stream of its own. If its link falls silent, the rest of its body may wait there
/// while its client gives up, and the member must not take that wait for a slow client.
#[derive(Clone, Debug)]
pub struct SilenceWatch {
    silent_since: Arc<OnceLock<Instant>>,
    began: Instant,
}

impl SilenceWatch {
    /// The time since the link first fell silent during the request, if it did.
    #[must_use]
    pub fn since_silence(&self) -> Option<Duration> {
        self.silent_since.get().map(|since| self.began.max(*since).elapsed())
    }
}

/// What a gateway knows of a request and the member does not. It is among the extensions of a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forwarded {
    /// The address of the gateway's client.
    pub client: Option<IpAddr>,
    /// Whether the client uses TLS.
    pub is_secure: bool,
    /// Whether the administration routes may be used.
    pub allows_administration: bool,
    /// The gateway's offer to handle a large body.
    pub offer: Option<Offer>,
}

impl Forwarded {
    /// The value of the header [`FORWARDED`].
    pub fn to_header(self) -> HeaderValue {
        self.to_header_with("")
    }

    /// The same, followed by `rest`.
    pub(crate) fn to_header_with(self, rest: impl Display) -> HeaderValue {
        let client = self.client.map_or_else(|| "unknown".to_owned(), |client| client.to_string());
        let scheme = if self.is_secure { "https" } else { "http" };
        let scope = if self.allows_administration { "all" } else { "data" };
        let describe = |offer: Offer| {
            let access = if offer.has_vaults { "vaults" } else { "members" };
            let signatures = if offer.reports_signatures { " signatures" } else { "" };
            format!(" {} {access}{signatures}", hex::encode(offer.id))
        };
        let offer = self.offer.map(describe).unwrap_or_default();
        HeaderValue::try_from(format!("{client} {scheme} {scope}{offer}{rest}")).unwrap_or(HeaderValue::from_static(""))
    }

    /// Anything that is missing counts as the less trusted value.
    pub fn of_header(value: Option<&HeaderValue>) -> Self {
        let mut words = value.and_then(|value| value.to_str().ok()).unwrap_or_default().split(' ');
        Self {
            client: words.next().and_then(|client| client.parse().ok()),
            is_secure: words.next() == Some("https"),
            allows_administration: words.next() == Some("all"),
            offer: words.next().and_then(|id| hex::FromHex::from_hex(id).ok()).map(|id| Offer {
                id,
                has_vaults: words.next() == Some("vaults"),
                reports_signatures: words.next() == Some("signatures"),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_dated_from_the_first_silence_that_it_meets() {
        let (link, ago) = (LinkSilence::default(), |seconds| Arrived::ago(Duration::from_secs(seconds)).0);
        link.note(ago(9));
        let (watch, first) = (SilenceWatch { began: ago(8), ..link.watch() }, ago(5));
        assert_eq!(watch.since_silence(), None);
        link.note(first);
        link.note(Instant::now());
        assert!(Some(first.elapsed()) <= watch.since_silence());
        assert_eq!(link.watch().since_silence(), None);
    }

    #[test]
    fn the_header_round_trips_and_defaults_to_distrust() {
        let forwarded = Forwarded {
            client: "2001:db8::1".parse().ok(),
            is_secure: true,
            allows_administration: true,
            offer: Some(Offer { id: [7; 16], has_vaults: true, reports_signatures: true }),
        };
        assert_eq!(Forwarded::of_header(Some(&forwarded.to_header())), forwarded);
        let nothing = Forwarded { client: None, is_secure: false, allows_administration: false, offer: None };
        assert_eq!(Forwarded::of_header(None), nothing);
        assert_eq!(Forwarded::of_header(Some(&nothing.to_header())), nothing);
    }
}
