//! Asking witnesses outside the cluster to cosign the ledger (C2SP `tlog-witness`, the client's side).
//!
//! A task for each. About once a second there is a head that all members ask the same signature for; whoever comes second is told the size
//! that the witness knows, and asks again from there. One that is away is asked again with the next head.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use client::{Client, Endpoint, Options, Request};
use http::Method;
use ledger::Policy;
use ledger::checkpoint::SignedCheckpoint;
use ledger::note::{NOTE_LEN_MAX, NoteSignature, VerifierKey};
use ledger::witness::{AddCheckpoint, cosignature_from_answer, size_from_answer};
use node::{Node, ProofError, WitnessConfig, WitnessRound};
use tokio::task::{JoinError, JoinSet};

/// Between two looks whether there is another head to cosign.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// After a failure the same head is tried again no sooner.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// Where a witness has seen more of the log than there is, for so long and while the members are there, the log was set back.
const SET_BACK_AFTER: Duration = Duration::from_secs(10);
/// How long an answer is waited for, to its last byte.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How far the clock of a witness may be from the one here: its time is in receipts.
const CLOCK_S_MAX: u64 = 600;
/// How often one head is submitted because the witness has another one than was thought.
const ATTEMPTS_MAX: usize = 4;

/// Why a witness URL cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UrlError {
    /// The scheme, host or port breaks this rule.
    #[error("{0}")]
    Endpoint(&'static str),
    /// The path has a query, a fragment, an escape or a space.
    #[error("its path has characters other than letters, digits and punctuation")]
    Path,
}

/// Why an exchange with a witness failed.
#[derive(Debug, thiserror::Error)]
enum ExchangeError {
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error(transparent)]
    Http(#[from] client::Error),
    #[error("no complete response within {} s", EXCHANGE_TIMEOUT.as_secs())]
    Timeout,
    #[error("it responds with {status}: {text}{}", advice(*status))]
    Status { status: u16, text: String },
    #[error(transparent)]
    Proof(#[from] ProofError),
    #[error(
        "its last checkpoint lies in a gap of the ledger, and this node lacks the hashes for a proof from there; if every \
         member reports this, create a new witness with `entangle witness --dir NEW`, and name that one with --witness"
    )]
    InGap,
    #[error(transparent)]
    ProofPanicked(#[from] JoinError),
    #[error("{0}; compare its key with the one in --witness")]
    Signature(Box<dyn std::error::Error + Send + Sync>),
    #[error("its clock differs from this node's by {0} s; correct the one that is wrong")]
    Clock(u64),
    #[error(transparent)]
    Checkpoint(Box<dyn std::error::Error + Send + Sync>),
    #[error("the witness has not signed the checkpoint that it returns")]
    NotSigned,
}

impl From<ExchangeError> for Unsigned {
    fn from(error: ExchangeError) -> Self {
        Self::Trouble(error.to_string())
    }
}

/// Splits a witness URL into its endpoint and its path without the trailing slash.
pub fn split_url(url: &str) -> Result<(Endpoint, String), UrlError> {
    let authority = url.find("://").map_or(0, |at| at + 3);
    let path = url[authority..].find('/').map_or(url.len(), |at| authority + at);
    let (endpoint, path) = (&url[..path], url[path..].trim_end_matches('/'));
    if !path.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#%".contains(&byte)) {
        return Err(UrlError::Path);
    }
    Ok((endpoint.parse().map_err(|error: client::EndpointError| UrlError::Endpoint(error.reason))?, path.to_owned()))
}

/// Asks all witnesses of a node, until the node ends.
pub(crate) fn ask(node: &Node, tasks: &mut JoinSet<()>) {
    for number in 0..node.witnesses().len() {
        tasks.spawn(node.run_job("witness", move |node| async move {
            let witness = &node.witnesses()[number];
            match Asker::new(node.clone(), number, witness) {
                Ok(asker) => asker.run().await,
                Err(trouble) => {
                    tracing::error!(witness = witness.key.name(), %trouble, "cannot send requests to a witness");
                    node.unwitnessed(number, trouble.to_string(), false);
                }
            }
        }));
    }
}

/// Asks one witness.
struct Asker {
    node: Node,
    number: usize,
    key: VerifierKey,
    client: Client,
    prefix: String,
    /// The size of the head that the witness has cosigned last, as far as is known here.
    old: u64,
    /// The last head that it has cosigned for this node, with its signature.
    cosigned: Option<SignedCheckpoint>,
    /// Since when it names more entries than the log has.
    ahead_since: Option<Instant>,
    /// What was wrong last, so that it is said once.
    trouble: Option<String>,
}

/// Why a witness has not cosigned.
enum Unsigned {
    /// It has seen a later head than this one.
    Passed,
    /// It is away, does not know the log, or its answer is none.
    Trouble(String),
    /// It says that the log contradicts what it has cosigned; that head, if it shows it.
    Contradicted(String, Option<Box<SignedCheckpoint>>),
    /// It does not remember what it has cosigned.
    Forgotten(String),
}

impl Asker {
    fn new(node: Node, number: usize, witness: &WitnessConfig) -> Result<Self, ExchangeError> {
        let (endpoint, prefix) = split_url(&witness.url)?;
        let mut options = Options::new(endpoint);
        // The whole exchange has a limit of its own.
        options.timeout = EXCHANGE_TIMEOUT * 2;
        let client = Client::new(options)?;
        let key = witness.key.clone();
        Ok(Self { node, number, key, client, prefix, old: 0, cosigned: None, ahead_since: None, trouble: None })
    }

    async fn run(mut self) {
        // The last head that was submitted, and when it may be again.
        let mut last: Option<(Arc<WitnessRound>, Option<Instant>)> = None;
        loop {
            tokio::select! {
                _ = self.node.failed() => return,
                () = tokio::time::sleep(LOOK_EVERY) => {}
            }
            match self.trouble {
                Some(_) => self.node.job_waits(&"a witness does not cosign; `entangle status` says why"),
                None => self.node.job_succeeded(),
            }
            let Some(round) = self.node.witness_round() else { continue };
            if let Some((known, again)) = &last
                && Arc::ptr_eq(known, &round)
                && again.is_none_or(|again| Instant::now() < again)
            {
                continue;
            }
            let again = match self.submit(&round).await {
                Ok(()) => {
                    self.ahead_since = None;
                    if self.trouble.take().is_some() {
                        tracing::info!(witness = self.key.name(), "a witness cosigns the ledger again");
                    }
                    None
                }
                // What it signs is worth nothing any more.
                Err(Unsigned::Forgotten(trouble)) => return self.say(trouble, None),
                Err(unsigned) => {
                    self.explain(unsigned).await;
                    Some(Instant::now() + AGAIN_AFTER)
                }
            };
            last = Some((round, again));
        }
    }

    /// Says why a head is not cosigned.
    async fn explain(&mut self, unsigned: Unsigned) {
        let unsigned = if matches!(unsigned, Unsigned::Passed) { self.passed().await } else { unsigned };
        match unsigned {
            Unsigned::Passed => {}
            Unsigned::Trouble(trouble) | Unsigned::Forgotten(trouble) => self.say(trouble, None),
            Unsigned::Contradicted(trouble, evidence) => {
                let evidence = evidence.map(|head| head.to_string()).unwrap_or_default();
                self.say(trouble, Some(&evidence));
            }
        }
    }

    /// Says what is wrong, once. `evidence`: the log contradicts what the witness has cosigned, and this is that head.
    fn say(&mut self, trouble: String, evidence: Option<&str>) {
        let witness = self.key.name();
        if self.trouble.as_ref() != Some(&trouble) {
            if let Some(evidence) = evidence {
                tracing::error!(
                    witness,
                    %trouble,
                    %evidence,
                    "A WITNESS REFUSES THIS LEDGER: IT CONTRADICTS AN EARLIER CHECKPOINT. Members were rolled back, \
                     or somebody else signs with their keys; keep all data directories for examination"
                );
            } else {
                tracing::warn!(witness, %trouble, "a witness does not cosign the ledger");
            }
        }
        self.node.unwitnessed(self.number, trouble.clone(), evidence.is_some());
        self.trouble = Some(trouble);
    }

    /// Has a head cosigned.
    async fn submit(&mut self, round: &WitnessRound) -> Result<(), Unsigned> {
        // A copy's ledger forks from that of its source. A witness that cosigned it would refuse the source from then on.
        if self.node.is_quarantined() {
            return Err(Unsigned::Trouble("it is not asked while this restored copy is in quarantine".to_owned()));
        }
        let size = round.checkpoint().checkpoint().size;
        for _ in 0..ATTEMPTS_MAX {
            if self.old > size {
                return Err(Unsigned::Passed);
            }
            let posted = self.post(round.checkpoint()).await;
            if matches!(posted, Err(ExchangeError::InGap | ExchangeError::Proof(_))) {
                // Another member may bring the witness further, so the next attempt asks for its size again.
                self.old = 0;
            }
            let (status, answer) = posted?;
            match status {
                200 => {
                    let signature = self.signature(round.checkpoint(), &answer)?;
                    self.old = size;
                    let mut cosigned = round.checkpoint().clone();
                    cosigned.push(signature.clone());
                    self.cosigned = Some(cosigned);
                    self.node.witnessed(self.number, round, signature);
                    return Ok(());
                }
                409 => {
                    let found = size_from_answer(&answer);
                    let found = found.ok_or_else(|| Unsigned::Trouble("its 409 response names no size".to_owned()))?;
                    if let Some(cosigned) = self.cosigned.take_if(|cosigned| cosigned.checkpoint().size > found) {
                        return Err(self.has_forgotten(&cosigned, found).await);
                    }
                    // Some answer so where the size is the same, and the root another.
                    if found == self.old {
                        return Err(self.contradicted(&answer).await);
                    }
                    self.old = found;
                }
                422 => return Err(self.contradicted(&answer).await),
                _ => return Err(refusal(status, &answer).into()),
            }
        }
        Err(Unsigned::Trouble("requests from other members keep conflicting with this one".to_owned()))
    }

    /// The signature in an answer, if it holds and is of this time.
    fn signature(&self, head: &SignedCheckpoint, answer: &[u8]) -> Result<NoteSignature, ExchangeError> {
        let text = head.note().text();
        let signature =
            cosignature_from_answer(text, answer, &self.key).map_err(|error| ExchangeError::Signature(error.into()))?;
        let time = self
            .key
            .check(text, &signature)
            .map_err(|error| ExchangeError::Signature(error.into()))?
            .unwrap_or_default();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        if time.abs_diff(now) > CLOCK_S_MAX {
            return Err(ExchangeError::Clock(time.abs_diff(now)));
        }
        Ok(signature)
    }

    /// The witness names a smaller size than it has signed. It is shown its signature, so that it knows it, too.
    async fn has_forgotten(&mut self, cosigned: &SignedCheckpoint, found: u64) -> Unsigned {
        self.old = found;
        let said = match self.post(cosigned).await {
            Ok((status, answer)) => format!("{status} {}", said(&answer)),
            Err(error) => error.to_string(),
        };
        let size = cosigned.checkpoint().size;
        tracing::warn!(
            witness = self.key.name(),
            size,
            found,
            %said,
            "a witness has forgotten a checkpoint that it cosigned"
        );
        Unsigned::Forgotten(format!(
            "it has cosigned {size} entries, but remembers {found}: its directory was rolled back, or a copy is \
             being served; it is no longer used. Create a new witness, and name that one with --witness"
        ))
    }

    /// Submits a head, with the proof that it continues the one that the witness has cosigned last.
    async fn post(&self, checkpoint: &SignedCheckpoint) -> Result<(u16, Bytes), ExchangeError> {
        let (node, old, size) = (self.node.clone(), self.old, checkpoint.checkpoint().size);
        let proof = match tokio::task::spawn_blocking(move || node.consistency(old, size)).await? {
            Err(ProofError::Lost) => return Err(ExchangeError::InGap),
            proof => proof?,
        };
        let request = AddCheckpoint { old, proof, checkpoint: checkpoint.clone() };
        self.exchange(Request::new(Method::POST, format!("{}/add-checkpoint", self.prefix)).body(request.to_string()))
            .await
    }

    /// Status and body of an answer that is whole in time, however slowly it comes.
    async fn exchange(&self, request: Request) -> Result<(u16, Bytes), ExchangeError> {
        let exchange = async {
            let answer = self.client.send(request).await?;
            let status = answer.status.as_u16();
            Ok::<_, client::Error>((status, answer.bytes(NOTE_LEN_MAX).await?))
        };
        match tokio::time::timeout(EXCHANGE_TIMEOUT, exchange).await {
            Ok(answer) => Ok(answer?),
            Err(_) => Err(ExchangeError::Timeout),
        }
    }

    /// The witness has seen a later head than the one here. Mostly another member was faster, or this one is cut off from the others; then
    /// it is enough to wait for the next head. Where that lasts, the witness has to show what it has seen.
    async fn passed(&mut self) -> Unsigned {
        let size = self.node.certified_size();
        if self.old <= size || self.node.ready().is_err() {
            self.ahead_since = None;
            return Unsigned::Passed;
        }
        if self.ahead_since.get_or_insert_with(Instant::now).elapsed() < SET_BACK_AFTER {
            return Unsigned::Passed;
        }
        // It is asked anew: what it said may have been wrong.
        let named = std::mem::take(&mut self.old);
        match self.head().await {
            Ok(head) if head.checkpoint().size > size => {
                let (seen, by) = (head.checkpoint().size, self.signers(&head));
                let trouble =
                    format!("it has cosigned {seen} entries{by}, but this log has {size}: the log was rolled back");
                Unsigned::Contradicted(trouble, Some(Box::new(head)))
            }
            Ok(head) => {
                let shown = head.checkpoint().size;
                Unsigned::Trouble(format!(
                    "it claims {named} entries, but shows a checkpoint of {shown}: the witness is faulty"
                ))
            }
            Err(reason) => Unsigned::Contradicted(
                format!("it claims {named} entries, while this log has {size}, and does not show them: {reason}"),
                None,
            ),
        }
    }

    /// The witness says that the log contradicts what it has cosigned: it has to show that.
    async fn contradicted(&self, answer: &[u8]) -> Unsigned {
        let said = said(answer);
        let head = match self.head().await {
            Ok(head) => head,
            Err(reason) => {
                return Unsigned::Contradicted(
                    format!("{said}; it does not show what it has cosigned: {reason}"),
                    None,
                );
            }
        };
        let (size, root) = (head.checkpoint().size, head.checkpoint().root);
        let node = self.node.clone();
        let own = tokio::task::spawn_blocking(move || node.root_at(size)).await;
        if matches!(own, Ok(Ok(own)) if own == root) {
            return Unsigned::Trouble(format!(
                "it refuses a checkpoint that extends its own last one: the witness is faulty ({said})"
            ));
        }
        let by = self.signers(&head);
        Unsigned::Contradicted(
            format!("it has cosigned a different history of {size} entries{by}, and shows it"),
            Some(Box::new(head)),
        )
    }

    /// Whether this cluster has signed a head that the witness shows, as far as the policy here knows.
    fn signers(&self, head: &SignedCheckpoint) -> &'static str {
        let (text, lines) = (head.note().text(), head.note().signatures());
        let policy = Policy::from_bytes(self.node.policy().as_bytes());
        let holds = |key: &VerifierKey| lines.iter().any(|line| key.is_of(line) && key.check(text, line).is_ok());
        let is_signed = policy.is_ok_and(|policy| policy.logs().iter().any(|log| holds(&log.key)));
        if is_signed { ", signed by this cluster" } else { ", which no known node has signed" }
    }

    /// The last head that the witness has cosigned of this log.
    async fn head(&self) -> Result<SignedCheckpoint, ExchangeError> {
        let origin = self.node.origin();
        let path = format!("{}/{}/checkpoint", self.prefix, hex::encode(digest(&SHA256, origin.as_bytes())));
        let (status, bytes) = self.exchange(Request::new(Method::GET, path)).await?;
        if status != 200 {
            return Err(refusal(status, &bytes));
        }
        let head = SignedCheckpoint::from_bytes(&bytes).map_err(|error| ExchangeError::Checkpoint(error.into()))?;
        let (text, lines) = (head.note().text(), head.note().signatures());
        let is_its = lines.iter().any(|line| self.key.is_of(line) && self.key.check(text, line).is_ok());
        if is_its && head.checkpoint().origin == origin { Ok(head) } else { Err(ExchangeError::NotSigned) }
    }
}

fn refusal(status: u16, answer: &[u8]) -> ExchangeError {
    ExchangeError::Status { status, text: said(answer) }
}

fn advice(status: u16) -> &'static str {
    match status {
        403 => "; give it the current trust file of this cluster (`entangle ledger trust-file`)",
        404 => "; give it the trust file of this cluster (`entangle ledger trust-file`), and check the URL",
        _ => "",
    }
}

/// Words of others for a log: short, and without control characters.
fn said(answer: &[u8]) -> String {
    let text = String::from_utf8_lossy(answer);
    text.trim().chars().take(200).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_url_may_have_a_path() {
        let split = |url| split_url(url).map(|(endpoint, path)| (endpoint.to_string(), path));
        assert_eq!(split("http://[::1]:9800"), Ok(("http://[::1]:9800".to_owned(), String::new())));
        assert_eq!(split("https://w.example/a/b/"), Ok(("https://w.example".to_owned(), "/a/b".to_owned())));
        assert!(split("w.example/a").is_err() && split("http://w.example/?a").is_err());
    }
}
