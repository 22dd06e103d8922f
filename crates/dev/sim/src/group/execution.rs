//! The state machine of a simulated replica: commands are executed and cut into blocks, and the checker sees each.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dace::{Entry, Mutant, Reconfig};
use types::journal::{RecordKind, decode_proposal};
use types::{Command, CommandId, Epoch, SlotSet, Timestamp};

use super::check::{Checked, Violation, ensure, violation};
use super::defect;
use super::disk::Item;
use super::reconf::{Stage, stand_in};
use super::state::{Done, Place};
use super::world::{EPOCH, GROUP, World};

impl World {
    /// Decisions that are durable now.
    pub(crate) fn decided(&mut self, at: usize, decided: Vec<(CommandId, Timestamp)>) -> Checked {
        if self.machines[at].is_rolled_back {
            return Ok(());
        }
        for (id, timestamp) in decided {
            self.judge.decided(at, id, timestamp)?;
            if self.options.mutant == Some(Mutant::AnswersBeforeExecution) {
                self.answer_early(at, id, timestamp)?;
            }
        }
        Ok(())
    }

    /// A rule taken out: the client of a command is told what comes of it now, though it is only decided.
    fn answer_early(&mut self, at: usize, id: CommandId, timestamp: Timestamp) -> Checked {
        let now = self.queue.now();
        let Some(life) = self.machines[at].life.as_mut() else { return Ok(()) };
        let Some(client) = life.waiting.remove(&id) else { return Ok(()) };
        let body = self.judge.history.body(id);
        let command = decode_proposal(body).ok().and_then(|(_, start)| Command::from_bytes(&body[start..]).ok());
        let execution = command.and_then(|command| catalog::execute(&life.live, timestamp, id, &command).ok());
        let Some(execution) = execution else { return Ok(()) };
        let durable = self.holders(timestamp, id);
        self.judge.acked(now, id, &execution.outcome, durable)?;
        self.answered(client, Some(&execution.outcome));
        Ok(())
    }

    pub(crate) fn appended(&mut self, at: usize, epoch: Epoch, record: dace::Record) -> Checked {
        let header = &record.header;
        let now = self.queue.now();
        let kind = header.kind;
        let stage = self.stage_of(kind, header.id);
        self.trace.mark(&[3, now, at as u64, kind as u64, header.id.counter, header.timestamp.0]);
        self.trace.say(now, || {
            let (id, timestamp, ballot) = (header.id, header.timestamp, header.ballot);
            format!(
                "r{at} says #{} {kind:?} {id} at {timestamp} ballot {ballot} aux {:x}",
                header.position,
                header.aux,
                at = at + 1
            )
        });
        if kind == RecordKind::Accepted && header.ballot == 0 {
            let has_echo = self.reconf.epochs.get(&epoch).is_none_or(|of| of.logic >= dace::LOGIC_WITH_ECHO);
            ensure(has_echo, "epochs", || format!("r{} echoes in epoch {epoch}, which may have older builds", at + 1))?;
        }
        // An older build would take a release for a request, and grant it.
        if kind == RecordKind::LeaseRequest && header.aux != 0 {
            let logic = self.reconf.epochs.get(&epoch).map(|of| of.logic);
            ensure(logic.is_none_or(|logic| logic >= types::versions::LOGIC_WITH_LEASE_RELEASE), "epochs", || {
                format!("r{} releases a lease in epoch {epoch}, which may have older builds", at + 1)
            })?;
        }
        if kind == RecordKind::Commit {
            self.note_commit(epoch, header.id, header.ballot);
        }
        *self.coverage.records.entry(kind).or_default() += 1;
        self.tail(at, epoch).push(record.clone());
        self.machines[at].disk.append(epoch, Item::Said(record));
        stage.into_iter().for_each(|stage| self.comes_to(at, stage));
        Ok(())
    }

    pub(crate) fn execute(&mut self, at: usize, epoch: Epoch, (timestamp, id): Place, body: &Bytes) -> Checked {
        let now = self.queue.now();
        self.coverage.executions += 1;
        let (slots, start) = match decode_proposal(body) {
            Ok(decoded) => decoded,
            Err(error) => return violation("integrity", format!("the body of {id} at r{at}: {error}", at = at + 1)),
        };
        let reconfig = Reconfig::from_body(body);
        let command = match Command::from_bytes(&body[start..]) {
            _ if reconfig.is_some() => stand_in(0),
            Ok(command) => command,
            Err(error) => return violation("integrity", format!("the command of {id} at r{at}: {error}", at = at + 1)),
        };
        let slots = self.check_slots(epoch, &slots, &command)?;
        if !self.machines[at].is_rolled_back {
            self.check_body(epoch, (timestamp, id), &command)?;
        }
        let defect = self.options.defect.filter(|defect| defect.is_met_at(at));
        let machine = &mut self.machines[at];
        let Some(life) = machine.life.as_mut() else { return Ok(()) };
        let execution = match defect::execute(defect, &life.live, (timestamp, id), &command) {
            Ok(execution) => execution,
            Err(error) => {
                return violation("integrity", format!("{id} cannot be executed at r{at}: {error}", at = at + 1));
            }
        };
        life.live.apply(&execution.writes);
        self.trace.mark(&[4, now, at as u64, timestamp.0, u64::from(id.replica.0), id.counter]);
        self.trace.say(now, || format!("r{at} executes {id} at {timestamp}: {:?}", execution.outcome, at = at + 1));
        // Who runs on a rolled-back disk has failed, though nobody may have noticed yet.
        if !machine.is_rolled_back {
            self.judge.of_epoch(at, id, epoch)?;
            self.judge.executed(at, (timestamp, id), &slots, &execution.outcome, body)?;
        }
        let (waits, is_own) = (life.waiting.remove(&id), life.own.remove(&id));
        if let Some(client) = waits {
            let durable = self.holders(timestamp, id);
            self.judge.acked(now, id, &execution.outcome, durable)?;
            self.answered(client, Some(&execution.outcome));
            self.count_answer();
        }
        if is_own {
            let durable = self.holders(timestamp, id);
            self.judge.acked(now, id, &execution.outcome, durable)?;
        }
        let done = Done { writes: execution.writes, facts: execution.facts };
        if let Some(life) = self.life(at) {
            life.unsealed.insert((timestamp, id), done);
        }
        reconfig.map_or(Ok(()), |next| self.executed_reconfig(at, epoch, Entry { reconfig: id, at: timestamp }, next))
    }

    /// The slots in which a command must be ordered. Its body must list those that its epoch uses for them.
    fn check_slots(&self, epoch: Epoch, listed: &SlotSet, command: &Command) -> Result<SlotSet, Box<Violation>> {
        let slots = if *listed == SlotSet::All { SlotSet::All } else { command.slots() };
        if let Some(of) = self.reconf.epochs.get(&epoch) {
            let is_narrow = of.logic < dace::LOGIC_WITH_WIDE_SLOTS && of.members.len() > 1;
            let narrowed = slots.narrowed().filter(|_| is_narrow);
            ensure(listed == narrowed.as_ref().unwrap_or(&slots), "epochs", || {
                format!("a command on {slots:?} lists {listed:?} in epoch {epoch}")
            })?;
        }
        Ok(slots)
    }

    /// An epoch has ended here.
    fn executed_reconfig(&mut self, at: usize, epoch: Epoch, entry: Entry, next: Reconfig) -> Checked {
        let made = self.made(at, epoch, entry, next)?;
        if let Some(life) = self.life(at) {
            life.next = Some(made);
        }
        self.comes_to(at, Stage::Executed);
        Ok(())
    }

    /// What came of a command is in the state that was installed: its client is not told.
    pub(crate) fn covered(&mut self, at: usize, id: CommandId) -> Checked {
        let machine = &mut self.machines[at];
        let Some(life) = machine.life.as_mut() else { return Ok(()) };
        let cut = life.image.cut;
        let epoch = life.image.membership.as_ref().map_or(EPOCH, |membership| membership.epoch);
        ensure(machine.is_rolled_back || self.judge.is_passed(id, cut, epoch), "outcome", || {
            format!("r{at} says that its state at {cut} holds what came of {id}, and it does not", at = at + 1)
        })?;
        life.waiting.remove(&id).into_iter().for_each(|owed| self.never_answered(owed));
        Ok(())
    }

    /// How many disks hold a command and its attach, or a checkpoint that holds its effect.
    fn holders(&self, timestamp: Timestamp, id: CommandId) -> usize {
        let holds = |disk: &super::disk::Disk| disk.vouches(id) || disk.checkpoint_cut() >= timestamp;
        // A disk that was rolled back may have held it, and has failed since.
        self.machines.iter().filter(|machine| machine.is_rolled_back || holds(&machine.disk)).count()
    }

    pub(crate) fn cut(&mut self, at: usize, epoch: Epoch, cut: Timestamp) -> Checked {
        let now = self.queue.now();
        let Some(life) = self.machines[at].life.as_mut() else { return Ok(()) };
        let above = life.unsealed.split_off(&(cut.next(), CommandId::default()));
        let closed: BTreeMap<_, _> = core::mem::replace(&mut life.unsealed, above);
        let image = Arc::make_mut(&mut life.image);
        let sealed = match image.seal(cut, (epoch, GROUP), &closed) {
            Ok(sealed) => sealed,
            Err(reason) => {
                return violation("blocks", format!("r{at} cannot form the block at {cut}: {reason}", at = at + 1));
            }
        };
        if life.next.as_ref().and_then(|next| next.entry).is_some_and(|entry| entry.at <= cut) {
            image.membership = life.next.take();
        }
        self.coverage.cuts += 1;
        self.trace.mark(&[5, now, at as u64, cut.0, sealed.as_ref().map_or(0, |sealed| sealed.size)]);
        self.trace.say(now, || format!("r{at} cuts at {cut}: {} commands", closed.len(), at = at + 1));
        if self.machines[at].is_rolled_back { Ok(()) } else { self.judge.cut(at, cut, sealed) }
    }
}
