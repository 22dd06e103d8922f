//! The requests of the probes that run beside the histories.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bench::random::Random;
use client::{Client, Request};

use super::super::Options;
use super::super::worker::Shared;
use super::Defect;

/// For a change that the root waits for: longer than the root's own timeout.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// For a request about objects.
pub(super) const OBJECT_TIMEOUT: Duration = Duration::from_secs(3);
const BODY_LEN_MAX: usize = 1 << 20;

/// A response with a status below 500.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) body: String,
}

impl Answer {
    pub(super) fn is_success(&self) -> bool {
        self.status < 300
    }

    /// Whether it is the error with this code, in XML or JSON.
    pub(super) fn is(&self, code: &str) -> bool {
        !self.is_success() && self.body.contains(code)
    }
}

/// Sends a request once. `None` if its outcome is unknown, and the request may still take effect at any time.
pub(super) async fn send(client: &Client, request: Request, timeout: Duration) -> Option<Answer> {
    let answered = async {
        let response = client.send(request).await.ok()?;
        let status = response.status.as_u16();
        let body = response.bytes(BODY_LEN_MAX).await.ok()?;
        (status < 500).then(|| Answer { status, body: String::from_utf8_lossy(&body).into_owned() })
    };
    tokio::time::timeout(timeout, answered).await.ok()?
}

/// An administrator who sends each request to a random place.
pub(super) struct Probe {
    pub(super) shared: Arc<Shared>,
    pub(super) random: Random,
    pub(super) defect: Option<Defect>,
    /// The members of each group.
    pub(super) members: usize,
    pause_ms: u64,
}

impl Probe {
    pub(super) fn new(shared: Arc<Shared>, options: &Options, number: u64, defect: Option<Defect>) -> Self {
        let random = Random::new(options.seed.wrapping_mul(999_983).wrapping_add(number));
        Self { shared, random, defect, members: options.nodes, pause_ms: options.pause_ms }
    }

    pub(super) fn is_ending(&self) -> bool {
        self.shared.ending.load(Ordering::Relaxed)
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.random.below(end as u64)).unwrap_or(0)
    }

    pub(super) fn client(&mut self) -> Client {
        let place = self.below(self.shared.places());
        self.shared.client(place)
    }

    /// Waits about as long as a client does between two calls, and at most `more_ms` longer.
    pub(super) async fn pause(&mut self, more_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.random.below(self.pause_ms + more_ms + 1))).await;
    }

    /// Repeats a request until it has an answer. Also returns whether that took several attempts. `None` if the run ends first.
    pub(super) async fn insist(&mut self, request: &Request, timeout: Duration) -> Option<(Answer, bool)> {
        let mut is_repeated = false;
        while !self.is_ending() {
            if let Some(answer) = send(&self.client(), request.clone(), timeout).await {
                return Some((answer, is_repeated));
            }
            is_repeated = true;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        None
    }

    /// Records a violation, and returns the `None` that ends the probe.
    pub(super) fn violated<T>(&self, what: &str) -> Option<T> {
        self.shared.violated(format!("at {:.1} s, {what}", super::seconds(self.shared.now())));
        None
    }

    /// Ends the probe with a violation unless an answer is a success or has one of these error codes.
    pub(super) fn expect(&self, what: &str, answer: &Answer, codes: &[&str]) -> Option<()> {
        if answer.is_success() || codes.iter().any(|code| answer.is(code)) {
            return Some(());
        }
        self.violated(&format!("{what} was answered with {}: {}", answer.status, answer.body))
    }
}
