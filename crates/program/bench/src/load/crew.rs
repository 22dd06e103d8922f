//! A thread of the load generator, and the clients that it plays.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::arrivals::Arrivals;
use super::body::{Body, draw_len, draw_range};
use super::mix::Op;
use super::run::Run;
use super::seen::Seen;
use super::session::{Fault, Read, Session, within};
use super::tally::{Latencies, latencies, micros};
use super::usage::Usage;
use crate::random::Random;

/// A client of a closed loop rests for so long when it got no answer: else a server that is down would be asked for ever faster.
const REST: Duration = Duration::from_millis(20);

/// What a thread says of itself when it ends.
pub(super) struct Account {
    /// Of the time that is measured.
    pub(super) usage: Usage,
    pub(super) span: Duration,
    /// By how much requests of an open loop came too late.
    pub(super) late: Latencies,
    pub(super) log: Vec<Seen>,
}

/// Plays the clients of one thread to their end. There are `run.options.threads` of them.
pub(super) fn play(run: &Arc<Run>, thread: usize) -> std::io::Result<Account> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut clients = Vec::new();
        let mut arriving = Vec::new();
        let places = run.options.places.len();
        for place in 0..places {
            let numbers = run.clients_of(thread, place);
            if numbers.is_empty() {
                continue;
            }
            let arrivals = run.options.rate.map(|rate| {
                let arrivals = Arc::new(Arrivals::new());
                // The same for each place, even if one of them has a client more.
                let rate = rate * share(1, places) * share(numbers.len(), run.client_count(place));
                let (coming, run, count) = (arrivals.clone(), run.clone(), numbers.len());
                arriving.push(tokio::spawn(async move { coming.run(&run, rate, (thread, place), count).await }));
                arrivals
            });
            let sessions = Session::several(&run.options, &run.options.places[place], numbers.len());
            for (number, session) in numbers.into_iter().zip(sessions) {
                let client = Client::new(run.clone(), thread, place, number, session, arrivals.clone());
                clients.push(tokio::spawn(client.run()));
            }
        }
        tokio::time::sleep_until(run.start.into()).await;
        let (before, began) = (Usage::now(), Instant::now());
        let mut used = None;
        if let Some(end) = run.end {
            tokio::time::sleep_until(end.into()).await;
            used = Some((Usage::now().since(before), began.elapsed()));
        }
        let mut log = Vec::new();
        for client in clients {
            log.append(&mut client.await?);
        }
        let (usage, span) = used.unwrap_or_else(|| (Usage::now().since(before), began.elapsed()));
        let mut late = latencies();
        for arrivals in arriving {
            late.add(arrivals.await?).expect("all histograms have the same bounds");
        }
        Ok(Account { usage, span, late, log })
    })
}

#[expect(clippy::cast_precision_loss, reason = "few clients")]
fn share(some: usize, all: usize) -> f64 {
    some as f64 / all as f64
}

struct Client {
    run: Arc<Run>,
    thread: usize,
    place: usize,
    session: Session,
    arrivals: Option<Arc<Arrivals>>,
    random: Random,
    /// Marks the next body: no two of a process are equal, and none is zero.
    mark: u64,
    body: Body,
    name: String,
    log: Vec<Seen>,
}

impl Client {
    fn new(
        run: Arc<Run>,
        thread: usize,
        place: usize,
        number: usize,
        session: Session,
        arrivals: Option<Arc<Arrivals>>,
    ) -> Self {
        let seed = run.options.run ^ run.salt ^ (number as u64) << 32;
        let body = Body::new(seed, if run.options.mix.writes() { *run.options.size.end() } else { 0 });
        let mark = (number as u64 + 1) << 40;
        let (random, name, log) = (Random::new(seed), String::new(), Vec::new());
        Self { run, thread, place, session, arrivals, random, mark, body, name, log }
    }

    async fn run(mut self) -> Vec<Seen> {
        while let Some(due) = self.next().await {
            let sent = Instant::now();
            let op = self.run.options.mix.draw(&mut self.random);
            let (number, answer) = self.ask(op).await;
            let silent = matches!(&answer, Err(fault) if fault.status == 0);
            self.note(op, number, due, sent, answer);
            if silent && self.arrivals.is_none() {
                tokio::time::sleep(REST).await;
            }
        }
        self.log
    }

    /// When the next request counts from: in a closed loop from now, in an open one from when it was due.
    async fn next(&self) -> Option<Instant> {
        let Some(arrivals) = &self.arrivals else {
            return Some(Instant::now()).filter(|now| self.run.admits(*now));
        };
        loop {
            let due = arrivals.next().await?;
            if !self.run.is_over() {
                return Some(due);
            }
            self.run.lose(self.thread, self.place, due);
        }
    }

    /// Sends a request; gives the number of its object, and the answer, with zeros for what is not read.
    async fn ask(&mut self, op: Op) -> (u64, Result<Read, Fault>) {
        let run = &self.run;
        let objects = run.objects(self.place);
        let number = match op {
            Op::Get | Op::Update => objects.pick(&mut self.random),
            Op::Put => objects.begin(),
            Op::List => 0,
        };
        self.name.clear();
        objects.write_name(number, &mut self.name);
        let size = &run.options.size;
        let answer = within(run.options.timeout, async {
            match op {
                Op::Get => {
                    let range_len = run.options.range_len;
                    let range = range_len.map(|len| draw_range(&mut self.random, len, *size.start()));
                    match self.session.get(&self.name, range).await? {
                        read if range_len.map_or(size.contains(&read.len), |len| len == read.len) => Ok(read),
                        _ => Err(Fault::wrong("an object of another length")),
                    }
                }
                Op::Update | Op::Put => {
                    let len = draw_len(&mut self.random, size);
                    self.mark += 1;
                    self.session.put(&self.name, self.body.marked(self.mark, self.mark, len)).await?;
                    Ok(Read { len, mark: self.mark })
                }
                Op::List => match self.session.list(objects.first()).await? {
                    found if found == objects.count() => Ok(Read { len: 0, mark: 0 }),
                    _ => Err(Fault::wrong("not all objects are listed")),
                },
            }
        })
        .await;
        if op == Op::Put {
            objects.end(number, answer.is_ok());
        }
        (number, answer)
    }

    fn note(&mut self, op: Op, number: u64, due: Instant, sent: Instant, answer: Result<Read, Fault>) {
        let (run, ended) = (&self.run, Instant::now());
        if run.logs() {
            let (status, mark) = match &answer {
                Ok(read) => (200, read.mark),
                Err(fault) => (fault.status, if op == Op::Get { 0 } else { self.mark }),
            };
            let since = |at: Instant| micros(at.saturating_duration_since(run.began));
            self.log.push(Seen {
                due_us: since(due),
                sent_us: since(sent),
                ended_us: since(ended),
                // A wrong answer tells as little as none.
                status: if answer.is_err() && status == 200 { 0 } else { status },
                place: self.place,
                op,
                set: run.set(self.place),
                object: number,
                mark,
            });
        }
        let mut tally = run.tally(self.thread, self.place).lock();
        if let Ok(read) = &answer
            && run.measures(ended)
        {
            tally.answer(op, read.len);
        }
        if run.measures(due) {
            match answer {
                Ok(_) => tally.took(op, ended - due),
                Err(fault) => tally.fail(fault.name),
            }
        }
    }
}
