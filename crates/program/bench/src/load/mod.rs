//! Load on object stores, and how long they took.
//!
//! In a closed loop every client sends its next request when it has the answer to the one before: a server that halts is asked less, and
//! its halt is one long request among many short ones. In an open loop requests are due at times that no answer moves, and
//! latencies count from then, not from when a client was free to send them: a halt shows as what it is (no coordinated omission).
//!
//! The generator shares the machine with the server that it measures. So each of its threads (`crew`) has its own runtime and clients,
//! one connection for each (`session`), and it tells what it has cost (`usage`) and whether it was itself the limit.

mod arrivals;
mod body;
mod check;
mod crew;
mod etcd;
mod mix;
mod objects;
mod pick;
mod prepare;
mod report;
mod request_ids;
mod run;
mod seen;
mod session;
mod tally;
mod usage;

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::s3::Target;
use report::Collector;
use run::Run;

pub use check::check;
pub use mix::{Mix, Op};
pub use pick::Pick;
pub use report::{Generator, Moment, Report};
pub use seen::Seen;
pub use tally::{Figures, Quantiles, Share};

/// What the servers speak.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Api {
    /// S3, objects by path.
    S3,
    /// The native routes of Entangle for objects. Listings, which they do not have, are those of S3.
    Native,
    /// etcd 3 over gRPC: the key is bucket-less, there is no identity and no TLS.
    Etcd,
}

/// Where a part of the load goes.
#[derive(Clone, Debug)]
pub struct Place {
    /// What it is called in the report: letters, digits and hyphens. Places with the same name count together.
    pub region: String,
    /// The server.
    pub target: Target,
}

/// When it ends, not counting the warm-up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Extent {
    /// After this long.
    Time(Duration),
    /// After this many requests of all clients together.
    Requests(u64),
}

/// What to do.
#[derive(Clone, Debug)]
pub struct Options {
    /// What the servers speak.
    pub api: Api,
    /// The servers; at least one. The clients are spread evenly over them.
    pub places: Vec<Place>,
    /// The bucket; made if it is not there.
    pub bucket: String,
    /// What requests do.
    pub mix: Mix,
    /// Which objects they choose.
    pub pick: Pick,
    /// Objects that are written first, in each region where it has its own. Not zero.
    pub objects: u64,
    /// Each region has objects of its own.
    pub apart: bool,
    /// Bytes of an object: each length is as likely.
    pub size: RangeInclusive<usize>,
    /// Each write carries a new request ID, as the AWS SDKs send one. It has no effect with etcd.
    pub request_ids: bool,
    /// Keys end in a hash of the object's number, so that consecutive writes are scattered over the key space.
    pub random_keys: bool,
    /// A read asks for only this many bytes, at a random offset. From 1 to the smallest size, and not with etcd.
    pub range_len: Option<usize>,
    /// Clients at the same time; at least one for each place.
    pub clients: usize,
    /// Requests a second of all clients together, in an open loop; `None`: a closed loop.
    pub rate: Option<f64>,
    /// When it ends.
    pub extent: Extent,
    /// How long requests are made before they are counted.
    pub warm_up: Duration,
    /// How long an answer is waited for.
    pub timeout: Duration,
    /// Threads of the load generator. Not zero.
    pub threads: usize,
    /// Keep every request: [`Report::log`].
    pub log: bool,
    /// Names the objects that are written first. What a load with the same number has written is not written again.
    pub run: u64,
}

/// Why nothing was measured.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The server could not be asked, or did not make the bucket.
    #[error("the server at {address} cannot be used: {source}")]
    Server {
        /// Its address.
        address: String,
        /// What happened.
        source: io::Error,
    },
    /// An object to be read later could not be written.
    #[error("the objects to read could not be written: {0}")]
    Prepare(String),
    /// The process did not get what it needs.
    #[error("the load generator cannot start: {0}")]
    Start(io::Error),
    /// Requests take longer than it was measured, or are due less often.
    #[error("no request was due within the time that was measured")]
    Short,
    /// Nothing succeeded.
    #[error("no request succeeded; the errors were: {}", named(.0))]
    Nothing(BTreeMap<String, u64>),
}

fn named(errors: &BTreeMap<String, u64>) -> String {
    errors.iter().map(|(name, count)| format!("{name} ({count} times)")).collect::<Vec<_>>().join(", ")
}

/// How often there is news of a running load.
const TICK: Duration = Duration::from_secs(1);

/// Writes what will be read, and measures. `tell` hears once a second how it goes. Not for a thread that others need: it works until the end.
///
/// # Errors
///
/// When the servers cannot be used, and when not one request succeeded.
pub fn run(options: Options, tell: &mut dyn FnMut(&Moment)) -> Result<Report, LoadError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(LoadError::Start)?;
    runtime.block_on(prepare::prepare(&Arc::new(Run::new(options.clone()))))?;
    drop(runtime);
    let run = Arc::new(Run::new(options));
    let mut collector = Collector::new(run.clone());
    let (running, ended) = channel::<()>();
    let mut crews = Vec::new();
    for thread in 0..run.options.threads {
        let (run, running) = (run.clone(), running.clone());
        let play = move || {
            let _running = running;
            crew::play(&run, thread)
        };
        crews.push(std::thread::Builder::new().name("load".to_owned()).spawn(play).map_err(LoadError::Start)?);
    }
    drop(running);
    let mut next = run.start + TICK;
    while ended.recv_timeout(next.saturating_duration_since(Instant::now())) == Err(RecvTimeoutError::Timeout) {
        tell(collector.collect());
        next += TICK;
    }
    collector.collect();
    let mut accounts = Vec::new();
    for crew in crews {
        let account = crew.join().unwrap_or_else(|_| Err(io::Error::other("one of its threads failed")));
        accounts.push(account.map_err(LoadError::Start)?);
    }
    collector.report(accounts)
}
