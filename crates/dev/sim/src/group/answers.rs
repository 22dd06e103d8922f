//! What becomes of the requests that a driver hands back: proposed writes, reads that may be served, and rejections.

use bytes::Bytes;
use catalog::query;
use catalog::query::ListObjects;
use driver::{Proposer, ReadPath, Rejection};
use types::limits::LIST_PAGE_MAX;
use types::{CommandId, Epoch};

use super::check::{Answer, Ask, Checked, ensure, violation};
use super::defect::Defect;
use super::machine::Asker;
use super::queue::MS;
use super::world::World;

impl World {
    /// A command has its id.
    pub(crate) fn proposed(
        &mut self,
        at: usize,
        (epoch, id): (Epoch, CommandId),
        body: Bytes,
        proposer: Proposer<Asker>,
    ) -> Checked {
        let now = self.queue.now();
        let Some(life) = self.machines[at].life.as_mut() else { return Ok(()) };
        let operation = match proposer {
            Proposer::Client(asker) => {
                life.dequeue(asker);
                life.waiting.insert(id, asker);
                asker.1
            }
            Proposer::Driver(command) => {
                life.own.insert(id);
                let slots = command.slots();
                self.judge.history.begin(now, Ask::Write(command), slots)
            }
        };
        self.trace.mark(&[22, now, at as u64, operation as u64, id.counter]);
        self.trace.say(now, || format!("r{at} proposes {operation} as {id}", at = at + 1));
        let is_new = self.judge.history.submitted(now, operation, (epoch, id), body);
        ensure(is_new, "agreement", || format!("r{at} gives {id} to two commands", at = at + 1))
    }

    /// A request had no effect. Its client soon sends another.
    pub(crate) fn rejected(&mut self, at: usize, (client, operation): Asker, why: Rejection) {
        self.take_batch(operation).into_iter().for_each(|part| self.rejected(at, part, why));
        self.life(at).into_iter().for_each(|life| _ = life.dequeue((client, operation)));
        self.trace
            .say(self.queue.now(), || format!("r{at} rejects {operation} of client {client}: {why:?}", at = at + 1));
        let why = if matches!(why, Rejection::Unavailable(_)) { "Unavailable".to_owned() } else { format!("{why:?}") };
        *self.coverage.submits_refused.entry(why).or_default() += 1;
        self.repeat_without_body((client, operation), 0);
        if self.clients[client].waiting.take_if(|waiting| waiting.operation == operation).is_some() {
            self.turn_client(client, 5 * MS);
        }
    }

    /// A read may be served from the state as it is now.
    pub(crate) fn read_ready(&mut self, at: usize, reader: Asker, path: ReadPath) -> Checked {
        if !self.life(at).is_some_and(|life| life.dequeue(reader)) {
            return Ok(());
        }
        let operation = &mut self.judge.history.operations[reader.1];
        operation.is_leased = path == ReadPath::Lease;
        let is_ordered = matches!(path, ReadPath::Barrier(_));
        self.coverage.leased_listings += u64::from(operation.is_leased && matches!(operation.ask, Ask::List { .. }));
        self.coverage.reads_ordered += u64::from(is_ordered);
        self.answer_read(at, reader, is_ordered && self.options.defect == Some(Defect::ListingOfLastCut))
    }

    /// A listing found no quiet moment, or its lease ended.
    pub(crate) fn read_contended(&mut self, at: usize, was_leased: bool) -> Checked {
        self.coverage.leased_contended += u64::from(was_leased);
        self.coverage.reads_contended += u64::from(!was_leased);
        if was_leased || self.options.defect != Some(Defect::UnorderedListing) {
            return Ok(());
        }
        let is_listing =
            |(_, operation): &Asker| matches!(self.judge.history.operations[*operation].ask, Ask::List { .. });
        let oldest = self.machines[at].life.as_ref().and_then(|life| life.queued.iter().copied().find(is_listing));
        oldest.map_or(Ok(()), |reader| self.read_ready(at, reader, ReadPath::Quorum))
    }

    /// Answers a read from the state as it is; from that of the last cut if it is to be wrong.
    pub(crate) fn answer_read(&mut self, at: usize, (client, operation): (usize, usize), is_stale: bool) -> Checked {
        let now = self.queue.now();
        let Some(life) = self.machines[at].life.as_mut() else { return Ok(()) };
        let state = if is_stale { &life.image.rows } else { &life.live };
        let answer = match &self.judge.history.operations[operation].ask {
            Ask::Get { bucket, key } => query::object(state, bucket, key, None)
                .map(|row| Answer::Object(row.filter(|row| !row.marker).map(|row| (row.order, row.etag())))),
            Ask::List { bucket, prefix } => {
                let list = ListObjects { bucket, prefix, max: LIST_PAGE_MAX, ..ListObjects::default() };
                query::list_objects(state, &list)
                    .map(|page| Answer::Objects(page.objects.into_iter().map(|(key, row)| (key, row.order)).collect()))
            }
            Ask::Write(_) => return Ok(()),
        };
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => return violation("integrity", format!("r{at} cannot read its state: {error}", at = at + 1)),
        };
        self.trace.mark(&[6, now, at as u64, operation as u64]);
        self.trace.say(now, || format!("r{at} answers read {operation} of client {client}: {answer:?}", at = at + 1));
        self.judge.read(now, at, operation, answer);
        self.answered((client, operation), None);
        Ok(())
    }

    /// Nobody will answer an operation: its client need not wait.
    pub(crate) fn never_answered(&mut self, (client, operation): (usize, usize)) {
        self.take_batch(operation).into_iter().for_each(|part| self.never_answered(part));
        if self.clients[client].waiting.is_some_and(|waiting| waiting.operation == operation) {
            self.gave_up(client);
        }
    }
}
