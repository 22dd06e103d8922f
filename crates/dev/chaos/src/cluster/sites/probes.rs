//! Clients that measure pauses: at each site, one writer and one reader for each size of object.
//!
//! A probe repeats a request until it succeeds. Its pause is the time that all attempts took together. Probes never
//! replace or delete an object, so every acknowledged one must stay readable.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bench::random;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::cluster::history::Micros;
use crate::cluster::seconds;
use crate::cluster::worker::{BUCKET, Shared};

/// The longest pause at the remaining sites after the loss of one.
pub(super) const PAUSE_MAX_US: Micros = 3_000_000;
/// An inline body, one chunk, and two chunks. The intervals leave two cores enough time for five members.
const SIZES: [Size; 3] = [
    Size { name: "1 KiB", len: 1 << 10, interval: Duration::from_millis(250) },
    Size { name: "256 KiB", len: 256 << 10, interval: Duration::from_secs(1) },
    Size { name: "5 MiB", len: 5 << 20, interval: Duration::from_secs(6) },
];
const METHODS: [Method; 2] = [Method::Put, Method::Get];
/// Far above the permitted pause, so that a retry cannot hide a request that hangs.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const SLOW_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// For each object in [`Probes::read_all`].
const READ_ATTEMPTS: usize = 3;

/// The running probes. Dropping this stops them.
pub(super) struct Probes {
    records: Arc<Records>,
    wake: watch::Sender<()>,
    _tasks: JoinSet<()>,
}

/// The longest pause of one method and size.
pub(super) struct Pause {
    /// `None` if there was no request.
    pub(super) length: Option<Micros>,
    pub(super) description: String,
}

/// The head of a table whose columns are those of [`Probes::pauses`].
pub(super) fn heading() -> String {
    let names: Vec<String> = columns().map(|(method, size)| format!("{method:?} {}", size.name)).collect();
    format!("| Event | {} |\n| --- |{}", names.join(" | "), " ---: |".repeat(names.len()))
}

impl Probes {
    pub(super) fn start(shared: &Arc<Shared>, places: &[usize]) -> Self {
        let records =
            Arc::new(Records { shared: shared.clone(), objects: Mutex::default(), requests: Mutex::default() });
        let (wake, woken) = watch::channel(());
        let mut tasks = JoinSet::new();
        for place in places {
            for (method, size) in columns() {
                tasks.spawn(records.clone().probe(*place, method, size, woken.clone()));
            }
        }
        Self { records, wake, _tasks: tasks }
    }

    /// Makes every probe send its next request now, so that its interval does not hide a part of a pause.
    pub(super) fn wake(&self) {
        self.wake.send_replace(());
    }

    /// Waits for the requests that began before now. One that an earlier fault has delayed must not count for the next.
    pub(super) async fn settle(&self) -> anyhow::Result<()> {
        let since = self.records.shared.now();
        loop {
            let waited = self.records.shared.now() - since;
            let unfinished = {
                let requests = self.records.requests.lock();
                let found = requests.iter().find(|request| request.begin < since && request.end.is_none());
                found.map(|request| request.describe(since, waited))
            };
            let Some(unfinished) = unfinished else { return Ok(()) };
            ensure!(Duration::from_micros(waited) < 2 * ATTEMPT_TIMEOUT, "although all members serve: {unfinished}");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// The pauses between `since` and now, at all places that are not `lost`. Unfinished requests count too.
    pub(super) fn pauses(&self, since: Micros, lost: &[usize]) -> Vec<Pause> {
        let requests = self.records.requests.lock();
        let now = self.records.shared.now();
        let longest = |(method, size): (Method, Size)| {
            let found = requests
                .iter()
                .filter(|request| {
                    request.method == method && request.object.size == size && !lost.contains(&request.place)
                })
                .filter_map(|request| {
                    Some((request.end.unwrap_or(now).checked_sub(request.begin.max(since))?, request))
                })
                .max_by_key(|(length, _)| *length);
            let description = match found {
                Some((length, request)) => request.describe(since, length),
                None => format!("{method:?} of {}: no request was sent", size.name),
            };
            Pause { length: found.map(|(length, _)| length), description }
        };
        columns().map(longest).collect()
    }

    /// Reads every acknowledged object at a place, and returns their number.
    pub(super) async fn read_all(&self, place: usize) -> anyhow::Result<usize> {
        let objects = self.records.objects.lock().clone();
        for object in &objects {
            let mut attempts = 1;
            while let Attempt::Retry(error) = self.records.attempt(place, Method::Get, *object).await? {
                ensure!(attempts < READ_ATTEMPTS, "{} cannot be read at n{}: {error}", object.key(), place + 1);
                attempts += 1;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
        Ok(objects.len())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Size {
    name: &'static str,
    len: usize,
    /// Between two requests of a probe.
    interval: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Method {
    Put,
    Get,
}

fn columns() -> impl Iterator<Item = (Method, Size)> {
    METHODS.into_iter().flat_map(|method| SIZES.map(|size| (method, size)))
}

#[derive(Clone, Copy)]
struct Object {
    /// The place at which it was written.
    writer: usize,
    size: Size,
    created: Micros,
}

impl Object {
    fn key(self) -> String {
        format!("probes/n{}/{}-bytes/at-{}-us", self.writer + 1, self.size.len, self.created)
    }

    fn body(self) -> Vec<u8> {
        random::bytes((self.created << 8) | self.writer as u64, self.size.len)
    }
}

/// All attempts to write or read one object.
struct Request {
    place: usize,
    method: Method,
    object: Object,
    begin: Micros,
    end: Option<Micros>,
    failures: usize,
    last_error: Option<String>,
}

impl Request {
    fn describe(&self, since: Micros, length: Micros) -> String {
        format!(
            "{:?} of {} at n{} began at {:+.2} s and {} {:.2} s, with {} failed attempts; last error: {}",
            self.method,
            self.object.key(),
            self.place + 1,
            seconds(self.begin) - seconds(since),
            if self.end.is_some() { "took" } else { "was unfinished after" },
            seconds(length),
            self.failures,
            self.last_error.as_deref().unwrap_or("none"),
        )
    }
}

enum Attempt {
    Done,
    /// An error after which an SDK would repeat the request.
    Retry(String),
}

/// What the probes share.
struct Records {
    shared: Arc<Shared>,
    /// In the order of their acknowledgement.
    objects: Mutex<Vec<Object>>,
    requests: Mutex<Vec<Request>>,
}

impl Records {
    async fn probe(self: Arc<Self>, place: usize, method: Method, size: Size, mut woken: watch::Receiver<()>) {
        loop {
            let objects = match method {
                Method::Put => vec![Object { writer: place, size, created: self.shared.now() }],
                Method::Get => self.newest_of_other_sites(place, size),
            };
            let interval = if objects.is_empty() { RETRY_INTERVAL } else { size.interval };
            for object in objects {
                if let Err(error) = self.request(place, method, object).await {
                    self.shared.violated(format!("{error:#}"));
                    return;
                }
            }
            if let Ok(Err(_)) = tokio::time::timeout(interval, woken.changed()).await {
                return;
            }
        }
    }

    fn newest_of_other_sites(&self, place: usize, size: Size) -> Vec<Object> {
        let objects = self.objects.lock();
        let newest =
            |writer: usize| objects.iter().rfind(|object| object.writer == writer && object.size == size).copied();
        (0..self.shared.places()).filter(|writer| *writer != place).filter_map(newest).collect()
    }

    async fn request(&self, place: usize, method: Method, object: Object) -> anyhow::Result<()> {
        let begin = self.shared.now();
        let index = {
            let mut requests = self.requests.lock();
            requests.push(Request { place, method, object, begin, end: None, failures: 0, last_error: None });
            requests.len() - 1
        };
        while let Attempt::Retry(error) = self.attempt(place, method, object).await? {
            self.note_failure(index, error);
            // The probes of a lost site must not use up the machine with uploads that fail.
            let is_long = self.shared.now() - begin > PAUSE_MAX_US;
            tokio::time::sleep(if is_long { SLOW_RETRY_INTERVAL } else { RETRY_INTERVAL }).await;
        }
        self.requests.lock()[index].end = Some(self.shared.now());
        if method == Method::Put {
            self.objects.lock().push(object);
        }
        Ok(())
    }

    fn note_failure(&self, index: usize, error: String) {
        let mut requests = self.requests.lock();
        requests[index].failures += 1;
        requests[index].last_error = Some(error);
    }

    /// An error is a response that no outage explains.
    async fn attempt(&self, place: usize, method: Method, object: Object) -> anyhow::Result<Attempt> {
        let (client, key) = (self.shared.client(place), object.key());
        let is_right = Box::pin(async {
            match method {
                Method::Put => client.put_object(BUCKET, &key, object.body()).await.map(|_| true),
                Method::Get => {
                    client.read_object(BUCKET, &key, object.size.len).await.map(|read| read == object.body())
                }
            }
        });
        match tokio::time::timeout(ATTEMPT_TIMEOUT, is_right).await {
            Ok(Ok(true)) => Ok(Attempt::Done),
            Ok(Ok(false)) => bail!("{key} has other bytes at n{}", place + 1),
            Ok(Err(error)) if error.is_retryable() => Ok(Attempt::Retry(error.to_string())),
            Ok(Err(error)) => Err(error).with_context(|| format!("{method:?} of {key} at n{}", place + 1)),
            Err(_) => Ok(Attempt::Retry(format!("no response within {} s", ATTEMPT_TIMEOUT.as_secs()))),
        }
    }
}
