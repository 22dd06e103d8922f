//! One key after the other, and on each a chain of races: every race begins where the one before ended.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use client::{Client, Error, Request};
use tokio::sync::Barrier;
use tokio::task::JoinSet;

use super::ask::{self, Place, Ready};
use super::judge::{self, Attempt, State, Told, words};
use super::{Op, Shared};
use crate::random::Random;

/// Races on one key.
const CHAIN: u64 = 64;
/// So many of those who lost make themselves ready anew, for another way to write.
const RENEWED_PERCENT: u64 = 25;
/// What is prepared, or read behind a race, is tried again for so long, at one node after the other.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(50);

/// A key whose last race is open: it is looked at again at the end.
pub(super) struct Open {
    key: String,
    seen: State,
    /// What may come of it yet.
    may_come: Vec<State>,
    effects: usize,
}

pub(super) struct Lane {
    shared: Arc<Shared>,
    number: u64,
    random: Random,
    keys: u64,
    open: Vec<Open>,
}

/// A chain on one key.
struct Chain {
    key: String,
    state: State,
    /// How many requests have had their effect: as many versions and delete markers there are.
    effects: usize,
    races: u64,
    /// What contenders made ready and have not used up, by their number.
    ready: Vec<Option<Ready>>,
}

/// A contender that has run.
pub(super) struct Ran {
    pub(super) op: Op,
    pub(super) attempt: Attempt,
    node: u64,
    /// Since the barrier.
    began: Duration,
    ended: Duration,
}

impl Lane {
    pub(super) fn new(shared: Arc<Shared>, number: u64) -> Self {
        let random = Random::new(shared.options.seed.wrapping_add(number.wrapping_mul(0x9e37_79b9)));
        Self { shared, number, random, keys: 0, open: Vec::new() }
    }

    /// Races until all lanes together have had as many as were asked for. Gives the keys that are to be looked at again.
    ///
    /// # Errors
    ///
    /// When nothing answers for long, or answers something that is not S3.
    pub(super) async fn run(mut self) -> anyhow::Result<Vec<Open>> {
        while self.shared.goes_on() {
            self.keys += 1;
            let key = format!("{}/{}-{}", self.shared.prefix, self.number, self.keys);
            let ready = vec![None; self.shared.options.contenders];
            let mut chain = Chain { key, state: None, effects: 0, races: 0, ready };
            let ended = self.chain(&mut chain).await?;
            if ended {
                self.count_versions(&chain).await?;
            }
        }
        Ok(self.open)
    }

    /// Whether the chain ended with nothing open.
    async fn chain(&mut self, chain: &mut Chain) -> anyhow::Result<bool> {
        while chain.races < CHAIN && self.shared.takes_one() {
            chain.races += 1;
            let contenders = self.prepare(chain).await?;
            let ran = self.race(chain, contenders).await?;
            let turn = self.random.word();
            let place = Place { bucket: &self.shared.options.bucket, key: &chain.key };
            let read = retried(&self.shared, turn, |client| Box::pin(ask::read(client, place))).await?;
            self.shared.count(&ran, were_together(&ran));
            let attempts: Vec<Attempt> = ran.iter().map(|ran| ran.attempt.clone()).collect();
            let outcome = match judge::judge(&chain.state, &attempts, &read) {
                Ok(outcome) => outcome,
                Err(violation) => {
                    let told: Vec<String> = ran.iter().map(Ran::words).collect();
                    let before = words(&chain.state);
                    self.shared.violated(format!("{}, from {before}: {violation} ({})", chain.key, told.join("; ")));
                    return Ok(false);
                }
            };
            let was_empty = chain.state.is_none();
            chain.effects += usize::from(outcome.winner.is_some());
            chain.state = read;
            // A late request can still have its effect only where nobody has won, or when the key is empty again.
            if outcome.is_open && (outcome.winner.is_none() || was_empty) {
                let untold = attempts.into_iter().filter(|attempt| attempt.told == Told::Nothing);
                let may_come = if outcome.winner.is_none() { untold.map(|of| of.leaves).collect() } else { Vec::new() };
                let Chain { key, state, effects, .. } = chain;
                self.open.push(Open { key: key.clone(), seen: state.clone(), may_come, effects: *effects });
                return Ok(false);
            }
            for (ready, ran) in chain.ready.iter_mut().zip(&ran) {
                // Who lost may try again with the same; after a 409 S3 wants a new upload, and the others may have used theirs.
                // Now and then it takes something else, or those who are always late would soon be among themselves.
                let has_lost = matches!(ran.attempt.told, Told::Lost | Told::Missing);
                let keeps = ran.op == Op::Delete || (has_lost && !self.random.chance(RENEWED_PERCENT));
                ready.take_if(|_| !keeps);
            }
        }
        Ok(true)
    }

    /// Draws for each contender how it writes, and makes what it needs and does not have any more.
    async fn prepare(&mut self, chain: &mut Chain) -> anyhow::Result<Vec<Ready>> {
        let ops = self.shared.options.ops.clone();
        let makers: Vec<Op> = ops.iter().copied().filter(|op| *op != Op::Delete).collect();
        let mut preparing = JoinSet::new();
        let mut deletes = vec![false; chain.ready.len()];
        for (contender, ready) in chain.ready.iter().enumerate() {
            let drawn = self.drawn(&ops).unwrap_or(Op::Put);
            deletes[contender] = drawn == Op::Delete && chain.state.is_some();
            if deletes[contender] || ready.is_some() {
                continue;
            }
            let op = if drawn == Op::Delete { self.drawn(&makers).unwrap_or(Op::Put) } else { drawn };
            let name = [self.number, self.keys, chain.races, contender as u64];
            let turn = self.random.word();
            let (shared, key) = (self.shared.clone(), chain.key.clone());
            preparing.spawn(async move {
                let body = ask::body(&[&[shared.options.seed], &name[..]].concat());
                let source = format!("{}-sources/{}", shared.prefix, name.map(|part| part.to_string()).join("-"));
                let place = Place { bucket: &shared.options.bucket, key: &key };
                let ready = retried(&shared, turn, |client| Box::pin(ask::prepare(client, op, place, &source, &body)));
                ready.await.map(|ready| (contender, ready))
            });
        }
        while let Some(done) = preparing.join_next().await {
            let (contender, ready) = done??;
            chain.ready[contender] = Some(ready);
        }
        let place = Place { bucket: &self.shared.options.bucket, key: &chain.key };
        let racing = chain.ready.iter().zip(deletes);
        Ok(racing
            .filter_map(|(ready, deletes)| if deletes { Some(Ready::delete(place)) } else { ready.clone() })
            .collect())
    }

    fn drawn(&mut self, ops: &[Op]) -> Option<Op> {
        let at = usize::try_from(self.random.below(ops.len().max(1) as u64)).unwrap_or(0);
        ops.get(at).copied()
    }

    /// One race: all begin at once.
    async fn race(&mut self, chain: &Chain, contenders: Vec<Ready>) -> anyhow::Result<Vec<Ran>> {
        let barrier = Arc::new(Barrier::new(contenders.len()));
        let start = Instant::now();
        let mut racing = JoinSet::new();
        for (contender, ready) in (0_u64..).zip(contenders) {
            let request = ready.under(&chain.state)?;
            let (op, leaves) = (ready.op, ready.leaves);
            // Neighbours ask different nodes, and each asks all of them in turn.
            let node = (contender + self.number + chain.races) % self.shared.clients.len() as u64;
            let lost_after = self.lost_after();
            let (barrier, shared) = (barrier.clone(), self.shared.clone());
            racing.spawn(async move {
                barrier.wait().await;
                let began = start.elapsed();
                let (told, named) = ask_once(&shared, node, request, lost_after).await?;
                let attempt = Attempt { told, leaves, named };
                Ok::<_, String>((contender, Ran { op, attempt, node, began, ended: start.elapsed() }))
            });
        }
        let mut ran = Vec::new();
        while let Some(done) = racing.join_next().await {
            ran.push(done?.map_err(anyhow::Error::msg)?);
        }
        ran.sort_unstable_by_key(|(contender, _)| *contender);
        Ok(ran.into_iter().map(|(_, ran)| ran).collect())
    }

    /// After how long this contender hangs up, if it does: most often about when its answer comes.
    fn lost_after(&mut self) -> Option<Duration> {
        let usual = self.shared.usual_us.load(Ordering::Relaxed).max(200);
        let is_lost = self.random.chance(u64::from(self.shared.options.lose));
        is_lost.then(|| Duration::from_micros(self.random.below(2 * usual)))
    }

    async fn count_versions(&mut self, chain: &Chain) -> anyhow::Result<()> {
        if !self.shared.options.versioned {
            return Ok(());
        }
        let place = Place { bucket: &self.shared.options.bucket, key: &chain.key };
        let found = retried(&self.shared, self.random.word(), |client| Box::pin(ask::versions(client, place))).await?;
        if found != chain.effects {
            let effects = chain.effects;
            self.shared.violated(format!("{}: {found} versions and delete markers of {effects} winners", chain.key));
        }
        Ok(())
    }
}

impl Ran {
    fn words(&self) -> String {
        let Self { op, attempt, node, began, ended } = self;
        let (began, ended) = (began.as_micros(), ended.as_micros());
        format!("{op} of {} at node {node}, {began} to {ended} µs: {:?}", words(&attempt.leaves), attempt.told)
    }
}

/// Whether every contender had begun before the first had its answer.
fn were_together(ran: &[Ran]) -> bool {
    ran.iter().map(|ran| ran.began).max() < ran.iter().map(|ran| ran.ended).min()
}

async fn ask_once(
    shared: &Shared,
    node: u64,
    request: Request,
    lost_after: Option<Duration>,
) -> Result<(Told, State), String> {
    let asking = ask::race(shared.client(node), request);
    if let Some(after) = lost_after {
        // The connection is closed, wherever the request is.
        return tokio::time::timeout(after, asking).await.unwrap_or(Ok((Told::Nothing, None)));
    }
    let began = Instant::now();
    let told = asking.await;
    shared.took(began.elapsed());
    told
}

/// Looks at a key again whose last race was open.
pub(super) async fn look_again(shared: &Shared, open: &Open) -> anyhow::Result<()> {
    let place = Place { bucket: &shared.options.bucket, key: &open.key };
    let read = retried(shared, 0, |client| Box::pin(ask::read(client, place))).await?;
    let has_come = read != open.seen;
    if has_come && !open.may_come.contains(&read) {
        shared.violated(format!("{}: {} became {}, which no client wrote", open.key, words(&open.seen), words(&read)));
        return Ok(());
    }
    if shared.options.versioned {
        let found = retried(shared, 1, |client| Box::pin(ask::versions(client, place))).await?;
        let effects = open.effects + usize::from(has_come);
        // Between the two looks another may have come.
        if found < effects || (found > effects && (has_come || open.may_come.is_empty() || found > effects + 1)) {
            shared.violated(format!("{}: {found} versions and delete markers of {effects} winners", open.key));
        }
    }
    Ok(())
}

type Asked<'a, T> = std::pin::Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// Asks one node after the other, until one answers.
pub(super) async fn retried<'a, T>(
    shared: &'a Shared,
    turn: u64,
    ask: impl Fn(&'a Client) -> Asked<'a, T>,
) -> anyhow::Result<T> {
    let began = Instant::now();
    let mut turn = turn;
    loop {
        match ask(shared.client(turn)).await {
            Ok(answer) => return Ok(answer),
            Err(error) if error.is_retryable() && began.elapsed() < PATIENCE => {
                turn = turn.wrapping_add(1);
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}
