//! Clients at work: they ask, wait, are answered, or give up.

use dace::Zone;
use driver::{Read, Readiness};
use types::{Command, Outcome, Refusal, Timestamp};

use super::check::{Ask, Checked};
use super::client::{self, Client, Waiting};
use super::event::Event;
use super::machine::{Asker, Life};
use super::queue::MS;
use super::world::{Phase, World};

impl World {
    /// A client has a turn: it has thought, or waited, long enough.
    pub(crate) fn client(&mut self, client: usize) -> Checked {
        if self.clients[client].waiting.is_some() {
            self.gave_up(client);
            return Ok(());
        }
        if self.leases.guests.contains(&client) {
            return Ok(());
        }
        if self.phase == Phase::Storm && self.leases.reading.contains(&client) {
            return self.reader_turn(client);
        }
        if self.phase != Phase::Storm || self.asked >= self.plan.operations {
            return Ok(());
        }
        if self.is_hushed() {
            self.turn_client(client, 5 * MS);
            return Ok(());
        }
        let home = self.clients[client].home;
        let Some(machine) = self.choose(home) else {
            self.turn_client(client, 5 * MS);
            return Ok(());
        };
        if let Some(operation) = self.clients[client].retries.take() {
            self.coverage.retries += 1;
            return self.ask(client, machine, operation);
        }
        let wall = Timestamp(self.clock(machine).wall_ns);
        let mut ask = self.mix.next(client, home, wall);
        let (machine, slots) = (self.route(machine, &ask), client::slots(&ask));
        self.send_body(machine, &mut ask);
        let operation = self.judge.history.begin(self.queue.now(), ask, slots);
        self.asked += 1;
        self.ask(client, machine, operation)
    }

    /// Mostly the machine at home, if it is awake.
    fn choose(&mut self, home: usize) -> Option<usize> {
        let is_spare = |life: &Life| self.reconf.is_on && !life.is_member();
        let is_open = |at: &usize| {
            let machine = &self.machines[*at];
            machine.is_awake() && !machine.life.as_ref().is_some_and(is_spare)
        };
        let awake: Vec<usize> = (0..self.machines.len()).filter(is_open).collect();
        if awake.is_empty() {
            return None;
        }
        let stays = awake.contains(&home) && !self.random.one_in(8);
        Some(if stays { home } else { *self.random.pick(&awake) })
    }

    /// Sends a request to a replica. Unlike a node, the simulator does not check readiness first, since that check is
    /// not atomic with the request and safety must not depend on it.
    pub(crate) fn ask(&mut self, client: usize, machine: usize, operation: usize) -> Checked {
        let now = self.queue.now();
        let is_frozen = self.machines[machine].frozen.is_some();
        let Some(life) = self.machines[machine].life.as_mut().filter(|_| !is_frozen) else {
            self.turn_client(client, 5 * MS);
            return Ok(());
        };
        let asked = &self.judge.history.operations[operation];
        self.coverage.submits += 1;
        self.trace.mark(&[13, now, client as u64, operation as u64]);
        self.trace.say(now, || format!("client {client} asks r{} for {operation}: {:?}", machine + 1, asked.ask));
        let asker = (client, operation);
        let is_alone = life.observed.readiness == Readiness::Alone;
        let is_write = matches!(asked.ask, Ask::Write(_));
        if is_write {
            self.write_by_driver(machine, asker);
        }
        self.clients[client].waiting = Some(Waiting { operation, machine });
        self.turn_client(client, self.plan.patience);
        match (is_write, is_alone) {
            (true, _) => {}
            (false, true) => self.answer_read(machine, asker, false)?,
            (false, false) => self.begin_read(machine, asker),
        }
        self.drain(machine)
    }

    /// Hands a read to the driver.
    pub(crate) fn read_by_driver(&mut self, at: usize, reader: Asker, zone: Option<Zone>) {
        let clock = self.clock(at);
        let slots = self.judge.history.operations[reader.1].slots.clone();
        let keys = match &self.judge.history.operations[reader.1].ask {
            Ask::Get { bucket, key } => Some(Zone(format!("{bucket}/{key}").into())),
            Ask::List { bucket, prefix } => Some(Zone(format!("{bucket}/{prefix}").into())),
            Ask::Write(_) => None,
        };
        let Some(life) = self.machines[at].life.as_mut() else { return };
        let is_held = |zone: &Zone| life.lease(zone).is_some_and(|lease| clock.mono_ns < lease.expiry_ns());
        self.coverage.leases_not_held += u64::from(zone.as_ref().is_some_and(|zone| !is_held(zone)));
        life.queued.push(reader);
        life.driver.handle_read(clock, Read { slots, zone, keys, is_atomic: true, since_ns: clock.mono_ns, reader });
    }

    /// The client's next turn; what was to come before is void.
    pub(crate) fn turn_client(&mut self, client: usize, delay: u64) {
        let delay = delay + self.random.below(delay + 1);
        let state = &mut self.clients[client];
        state.turn += 1;
        let turn = state.turn;
        self.queue.after(delay, Event::Client { client, turn });
    }

    /// A client is answered.
    pub(crate) fn answered(&mut self, (client, operation): (usize, usize), outcome: Option<&Outcome>) {
        self.take_batch(operation).into_iter().for_each(|part| self.answered(part, None));
        self.coverage.answers += 1;
        if outcome == Some(&Outcome::Refused(Refusal::BodyLate)) {
            self.repeat_without_body((client, operation), 1);
        }
        if let (Some(outcome), Ask::Write(command)) = (outcome, &self.judge.history.operations[operation].ask) {
            self.mix.learn(command, outcome);
        }
        if self.clients[client].waiting.is_some_and(|waiting| waiting.operation == operation) {
            self.clients[client].waiting = None;
            self.clients[client].answers += 1;
            self.turn_client(client, self.think(client));
        }
    }

    /// A client will hear no more: it asks again under the same token, or goes on.
    pub(crate) fn gave_up(&mut self, client: usize) {
        let Some(waiting) = self.clients[client].waiting.take() else { return };
        self.coverage.gave_up += 1;
        let is_retriable = match &self.judge.history.operations[waiting.operation].ask {
            Ask::Write(command) => command.request.is_some(),
            Ask::Get { .. } | Ask::List { .. } => false,
        };
        if is_retriable && self.phase == Phase::Storm {
            self.clients[client].retries = Some(waiting.operation);
        }
        self.turn_client(client, self.think(client));
    }

    /// The process of a machine has ended: nobody waits for it any more.
    pub(crate) fn forget_clients(&mut self, at: usize) {
        for client in 0..self.clients.len() {
            if self.clients[client].waiting.is_some_and(|waiting| waiting.machine == at) {
                self.gave_up(client);
            }
        }
    }

    /// A new client, which asks for one thing at one machine.
    pub(crate) fn visitor(&mut self, machine: usize, ask: Ask) -> Result<usize, Box<super::Violation>> {
        let client = self.clients.len();
        self.clients.push(Client { home: machine, waiting: None, retries: None, turn: 0, answers: 0 });
        let slots = client::slots(&ask);
        let operation = self.judge.history.begin(self.queue.now(), ask, slots);
        self.ask(client, machine, operation)?;
        Ok(operation)
    }
}

/// What is handed to a core for a command.
pub(crate) fn submission(command: &Command) -> dace::Submission {
    driver::submission(command, *blake3::hash(&command.salt).as_bytes()).expect("commands of the mix are small")
}
