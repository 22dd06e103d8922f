//! Grants a right, uses it at every node, and revokes it. No node may accept it once the revocation is acknowledged.

use std::time::Duration;

use client::{Client, Credentials, Request};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use serde_json::{Value as Json, json};
use tokio::task::JoinSet;

use super::probe::{Answer, CHANGE_TIMEOUT, OBJECT_TIMEOUT, Probe, send};
use super::{BUCKETS, Defect, GROUPS};

pub(super) const IGNORED: &str = "an acknowledged revocation was ignored";
const KEYS: &str = "/_entangle/v1/keys";
/// The longest time between granting and revoking. Most faults must begin in this time, or they would meet no revocation.
const HELD_MS_MAX: u64 = 4_000;

/// What one probe has done.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) right: &'static str,
    /// Acknowledged revocations of a right that had worked.
    pub(super) revoked: u64,
    /// Those of them that were acknowledged only for a retry.
    pub(super) retried: u64,
    /// Later requests that were refused.
    pub(super) refused: u64,
}

/// An access key, or the anonymous access to one prefix of a bucket.
#[derive(Clone)]
struct Right {
    number: u64,
    credentials: Option<Credentials>,
    /// `None` for a key, which each node is asked to accept for a bucket of its own group.
    bucket: Option<&'static str>,
}

pub(super) struct Revocations {
    probe: Probe,
    counts: Counts,
    rounds: u64,
    revoked: Vec<Right>,
}

impl Revocations {
    pub(super) fn new(probe: Probe) -> Self {
        Self { probe, counts: Counts::default(), rounds: 0, revoked: Vec::new() }
    }

    pub(super) async fn of_keys(mut self) -> Counts {
        while self.key_round().await.is_some() {}
        Counts { right: "access keys", ..self.counts }
    }

    pub(super) async fn of_policies(mut self) -> Counts {
        while self.policy_round().await.is_some() {}
        Counts { right: "bucket policies", ..self.counts }
    }

    async fn key_round(&mut self) -> Option<()> {
        self.rounds += 1;
        let add = Request::new(Method::POST, KEYS).header(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let (added, _) = self.probe.insist(&add.body(r#"{"description":"to be revoked"}"#), CHANGE_TIMEOUT).await?;
        self.probe.expect("adding a key", &added, &[])?;
        let added: Json = serde_json::from_str(&added.body).unwrap_or_default();
        let (Some(id), Some(secret)) = (added["access_key"].as_str(), added["secret_key"].as_str()) else {
            return self.probe.violated("a new key has no ID or no secret");
        };
        let right = Right { number: self.rounds, credentials: Some(Credentials::new(id, secret)), bucket: None };
        self.revoke(right, Request::new(Method::DELETE, format!("{KEYS}/{id}")), true).await
    }

    async fn policy_round(&mut self) -> Option<()> {
        self.rounds += 1;
        let bucket = BUCKETS[self.probe.below(BUCKETS.len())];
        let resource = format!("arn:aws:s3:::{bucket}/public/{}/*", self.rounds);
        let actions = ["s3:GetObject", "s3:PutObject"];
        let statement = json!({ "Effect": "Allow", "Principal": "*", "Action": actions, "Resource": resource });
        let policy = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
        let request = |method| Request::new(method, format!("/{bucket}")).query("policy", "");
        let (put, is_repeated) = self.probe.insist(&request(Method::PUT).body(policy), CHANGE_TIMEOUT).await?;
        self.probe.expect("putting a policy", &put, &[])?;
        // An attempt without an answer may still put the policy, even after its deletion.
        let right = Right { number: self.rounds, credentials: None, bucket: Some(bucket) };
        self.revoke(right, request(Method::DELETE), !is_repeated).await
    }

    async fn revoke(&mut self, right: Right, request: Request, is_final: bool) -> Option<()> {
        // This fills every cache that a node may have.
        let has_worked = self.use_everywhere(&right, &Method::PUT).await.iter().any(|(_, answer)| answer.is_success());
        self.probe.pause(HELD_MS_MAX).await;
        let is_repeated = if self.probe.defect == Some(Defect::EarlyAcknowledgement) {
            send(&self.probe.client(), request, Duration::from_millis(500)).await.is_none()
        } else {
            // A key that does not exist is revoked too.
            let (answer, is_repeated) = self.probe.insist(&request, CHANGE_TIMEOUT).await?;
            self.probe.expect("a revocation", &answer, &["NoSuchAccessKey"])?;
            is_repeated
        };
        if !is_final || !has_worked {
            return Some(());
        }
        self.counts.revoked += 1;
        self.counts.retried += u64::from(is_repeated);
        self.revoked.push(right.clone());
        // A restarted or a new node must not bring an old right back.
        let earlier = self.probe.below(self.revoked.len());
        let earlier = self.revoked[earlier].clone();
        for (right, method) in [(&right, Method::GET), (&right, Method::PUT), (&earlier, Method::GET)] {
            for (place, answer) in self.use_everywhere(right, &method).await {
                if answer.status != 403 {
                    let (what, status) = (right.bucket.unwrap_or("an access key"), answer.status);
                    let seen = format!("{method} at place {} got {status}: {}", place + 1, answer.body);
                    return self.probe.violated(&format!("{IGNORED}: round {} of {what}, {seen}", right.number));
                }
                self.counts.refused += 1;
            }
        }
        Some(())
    }

    /// Sends a request with a right to all places at once, and returns the answers by place.
    async fn use_everywhere(&self, right: &Right, method: &Method) -> Vec<(usize, Answer)> {
        let mut requests = JoinSet::new();
        for place in 0..self.probe.shared.places() {
            let mut options = client::Options::new(self.probe.shared.client(place).endpoint().clone());
            options.credentials.clone_from(&right.credentials);
            let Ok(client) = Client::new(options) else { continue };
            let (bucket, folder) = match right.bucket {
                Some(bucket) => (bucket, "public"),
                None => (BUCKETS[(place / self.probe.members).min(GROUPS.len())], "private"),
            };
            let request = Request::new(method.clone(), format!("/{bucket}/{folder}/{}/{place}", right.number));
            requests.spawn(async move { Some((place, send(&client, request, OBJECT_TIMEOUT).await?)) });
        }
        requests.join_all().await.into_iter().flatten().collect()
    }
}
