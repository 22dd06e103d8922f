//! Takes one request to a member: the choice of a member and of the kind of stream, and failover.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response, header};
use http_body_util::Empty;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use s3s::{Body, S3Error, s3_error};
use s3wire::batch::{BODY_LEN_MAX, COLLECT_MARK, Outcome, Ticket};
use s3wire::delegation::{Channel, Duplex, Job, Offer};
use s3wire::forwarded::{ARRIVED, Arrived, DELEGATED, UNSERVED};
use serving::limits::HTTP1_BUF_LEN_MAX;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::batches::Batches;
use crate::members::{MemberLink, Members};
use crate::replay::{Attempt, Replay};
use crate::transfer::Worker;

/// Time that a request waits for a ready member.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
const MEMBER_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time that a short body may take to arrive. A slower request gets a stream of its own, where the member checks its head at once.
const GATHER_TIMEOUT: Duration = Duration::from_millis(250);

/// A member's response, with the task that reads it if it has a stream of its own. Dropping the task cancels the request.
pub(crate) type Relayed = (Response<Body>, Option<JoinSet<()>>);

/// A request that is being forwarded.
#[derive(Clone, Copy)]
pub(crate) struct Exchange<'a> {
    /// In the order of preference.
    pub(crate) pools: &'a [Pool<'a>],
    /// The replica number of the only member that may serve the request.
    pub(crate) member: Option<u32>,
    /// The requests in flight, which decide whether a batch waits for more.
    pub(crate) load: usize,
    pub(crate) head: &'a Parts,
    pub(crate) body: &'a Replay,
    /// The whole body, if the request may travel in a batch.
    pub(crate) batched_body: Option<&'a [u8]>,
    /// The offer to handle a large body, and who would handle it.
    pub(crate) transfer: Option<(Offer, &'a Worker)>,
}

/// The members of one group, and the batch streams to them.
#[derive(Clone, Copy)]
pub(crate) struct Pool<'a> {
    pub(crate) members: &'a dyn Members,
    pub(crate) batches: &'a Batches,
}

/// Why a request has no response.
pub(crate) enum Undelivered {
    /// No member was ready in time, and the request has had no effect.
    NoMember,
    Failed(S3Error),
}

impl From<S3Error> for Undelivered {
    fn from(error: S3Error) -> Self {
        Self::Failed(error)
    }
}

/// Why a member gave no response.
enum Failure {
    /// The request has had no effect, so another member may serve it.
    NotStarted,
    /// The request may have taken effect.
    Unknown,
    /// The body cannot be sent again.
    BodyConsumed,
}

impl Failure {
    /// For a request whose connection closed. A drained member has delivered the response to every request that it has started.
    fn of_closed(link: &dyn MemberLink) -> Self {
        if link.is_drained() { Self::NotStarted } else { Self::Unknown }
    }
}

impl<'a> Exchange<'a> {
    /// Forwards the request. A small one is read whole first, for a batch.
    pub(crate) async fn run(self, is_small: bool) -> Result<Relayed, Undelivered> {
        let gathered = if is_small { self.body.gather(BODY_LEN_MAX, GATHER_TIMEOUT).await } else { Ok(None) };
        let body = gathered.map_err(|_| s3_error!(IncompleteBody))?;
        Exchange { batched_body: body.as_deref(), ..self }.forward().await
    }

    /// Tries members until one responds. A write goes to another member only if it provably was not started.
    async fn forward(self) -> Result<Relayed, Undelivered> {
        let began = Instant::now();
        let deadline = began + MEMBER_TIMEOUT;
        let mut tried = Vec::new();
        loop {
            let Some((link, batches)) = self.choose(&tried) else {
                if Instant::now() >= deadline {
                    return Err(Undelivered::NoMember);
                }
                tokio::time::sleep(MEMBER_POLL_INTERVAL).await;
                tried.clear();
                continue;
            };
            let member = link.replica();
            let dated = self.dated_head(&*link, began);
            let attempt = Exchange { head: dated.as_ref().unwrap_or(self.head), ..self };
            match attempt.send(&link, batches).await {
                Ok((response, _)) if response.headers().contains_key(UNSERVED) => {}
                Ok(relayed) if !relayed.0.headers().contains_key(DELEGATED) => return Ok(relayed),
                Ok((response, tasks)) => match Box::pin(self.download(&*link, response)).await {
                    Some(response) => return Ok((response?, tasks)),
                    None if Instant::now() < deadline => {}
                    None => {
                        return Err(s3_error!(ServiceUnavailable, "The member is stopping. Please try again.").into());
                    }
                },
                Err(_) if self.body.has_failed() => return Err(s3_error!(IncompleteBody).into()),
                Err(Failure::NotStarted) => {}
                Err(Failure::BodyConsumed) => {
                    return Err(s3_error!(
                        ServiceUnavailable,
                        "The member is stopping, and stored nothing. Please try again."
                    )
                    .into());
                }
                Err(Failure::Unknown) if self.head.method.is_safe() => {
                    tracing::debug!(member, "a read failed; trying another member");
                }
                Err(Failure::Unknown) => {
                    tracing::debug!(member, "the outcome of a write is unknown");
                    return Err(s3wire::error::outcome_unknown(
                        "The connection to the member broke. The request may or may not have taken effect.",
                    )
                    .into());
                }
            }
            tried.push(member);
        }
    }

    fn choose(self, tried: &[u32]) -> Option<(Arc<dyn MemberLink>, &'a Batches)> {
        let may_join = self.batched_body.is_some() && tried.is_empty();
        self.pools.iter().find_map(|pool| {
            let link = match self.member {
                Some(member) => find(pool.members, member, tried),
                None if may_join => pool.batches.filling().or_else(|| pool.members.choose(tried)),
                None => pool.members.choose(tried),
            };
            Some((link?, pool.batches))
        })
    }

    /// The head of a write, with its time of arrival. If the link fails for a moment, the member may get the write after its client
    /// has given up and written again elsewhere, and must not take it for the newer one.
    fn dated_head(self, link: &dyn MemberLink, began: Instant) -> Option<Parts> {
        if self.head.method.is_safe() {
            return None;
        }
        let arrived = self.head.extensions.get::<Arrived>().map_or(began, |arrived| arrived.0);
        let waited_ms = u64::try_from(arrived.elapsed().as_millis()).unwrap_or(u64::MAX);
        let arrived_ms = link.clock_ms()?.saturating_sub(waited_ms);
        let mut head = self.head.clone();
        head.headers.insert(ARRIVED, arrived_ms.into());
        Some(head)
    }

    async fn send(self, link: &Arc<dyn MemberLink>, batches: &Batches) -> Result<Relayed, Failure> {
        let queued = self.batched_body.and_then(|body| batches.send(link, (self.head, body), self.load));
        let Some(outcome) = queued else { return Box::pin(self.send_alone(&**link)).await };
        match outcome.await {
            Outcome::Response(response) => Ok((response.map(Body::from), None)),
            Outcome::Parked(ticket) => Box::pin(collect(&**link, ticket)).await.ok_or(Failure::Unknown),
            Outcome::NotStarted => Err(Failure::NotStarted),
            Outcome::Failed => Err(Failure::Unknown),
            Outcome::Lost => Err(Failure::of_closed(&**link)),
        }
    }

    /// Sends the request on a stream of its own.
    async fn send_alone(self, link: &dyn MemberLink) -> Result<Relayed, Failure> {
        let stream = link.open().await.ok_or(Failure::NotStarted)?;
        let attempt = self.body.attempt().ok_or(Failure::BodyConsumed)?;
        self.send_http(link, stream, attempt).await.map_err(|error| {
            tracing::debug!(member = link.replica(), %error, "a stream to a member broke");
            // If the member itself has ended the stream, it has seen the request.
            if error.is_incomplete_message() { Failure::Unknown } else { Failure::of_closed(link) }
        })
    }

    async fn send_http(self, link: &dyn MemberLink, stream: Box<dyn Duplex>, body: Attempt) -> hyper::Result<Relayed> {
        let (mut sender, tasks) = handshake(stream).await?;
        let mut request = Request::new(body);
        (*request.method_mut(), *request.uri_mut()) = (self.head.method.clone(), self.head.uri.clone());
        request.headers_mut().clone_from(&self.head.headers);
        let asked = Arc::new(Notify::new());
        let notify = Arc::clone(&asked);
        hyper::ext::on_informational(&mut request, move |_| notify.notify_one());
        let supply = async {
            asked.notified().await;
            Box::pin(self.upload(link)).await;
            std::future::pending().await
        };
        tokio::select! {
            response = sender.send_request(request) => Ok((response?.map(Body::from), Some(tasks))),
            never = supply => never,
        }
    }

    /// Receives the body if the member has a job for it, and otherwise sends the body to the member.
    async fn upload(self, link: &dyn MemberLink) {
        if let Some((worker, channel, Job::Upload(job))) = self.job(link).await
            && let Some(inbound) = self.body.divert(self.head)
        {
            worker.upload(channel, &job, &inbound).await;
        } else {
            self.body.release();
        }
    }

    /// Supplies the body of a response. `None` if the member has gone.
    async fn download(
        self,
        link: &dyn MemberLink,
        response: Response<Body>,
    ) -> Option<Result<Response<Body>, S3Error>> {
        let (mut head, serving) = response.into_parts();
        let len: u64 = head.headers.remove(DELEGATED)?.to_str().ok()?.parse().ok()?;
        head.headers.insert(header::CONTENT_LENGTH, len.into());
        let (worker, channel, Job::Download(segments)) = self.job(link).await? else { return None };
        let body = worker.download(channel, (segments, len), serving).await;
        Some(body.map(|body| Response::from_parts(head, body)))
    }

    async fn job(self, link: &dyn MemberLink) -> Option<(&'a Worker, Channel, Job)> {
        let (offer, worker) = self.transfer?;
        let (channel, job) = Channel::open(link.open().await?, offer).await.ok()?;
        Some((worker, channel, job))
    }
}

/// The connection to one member, if that member is ready and not in `tried`.
fn find(members: &dyn Members, replica: u32, tried: &[u32]) -> Option<Arc<dyn MemberLink>> {
    let others = members.status().into_iter().map(|member| member.replica).filter(|other| *other != replica);
    let skipped: Vec<u32> = others.chain(tried.iter().copied()).collect();
    members.choose(&skipped).filter(|link| link.replica() == replica)
}

/// Fetches a response that was too long for its batch stream.
async fn collect(link: &dyn MemberLink, ticket: Ticket) -> Option<Relayed> {
    let mut stream = link.open().await?;
    stream.write_all(&[&[COLLECT_MARK][..], &ticket.0].concat()).await.ok()?;
    let (mut sender, tasks) = handshake(stream).await.ok()?;
    let response = sender.send_request(Request::new(Empty::<Bytes>::new())).await.ok()?;
    // The member no longer has the response.
    (response.status() != http::StatusCode::GONE).then(|| (response.map(Body::from), Some(tasks)))
}

/// Starts HTTP/1.1 on a stream. The task drives the connection.
async fn handshake<B>(stream: Box<dyn Duplex>) -> hyper::Result<(SendRequest<B>, JoinSet<()>)>
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<s3s::StdError>,
{
    let (sender, connection) = Builder::new().max_buf_size(HTTP1_BUF_LEN_MAX).handshake(TokioIo::new(stream)).await?;
    let mut tasks = JoinSet::new();
    // The request or the response body reports the error.
    tasks.spawn(async move { drop(connection.await) });
    Ok((sender, tasks))
}
