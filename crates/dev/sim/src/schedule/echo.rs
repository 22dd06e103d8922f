//! Beginnings of schedules about echo commit. With five replicas, steps drawn one by one rarely complete an echo round and
//! a recovery of the same command, so this interleaves whole exchanges.

use std::collections::VecDeque;

use types::{ReplicaId, Slot, SlotSet};

use super::Setting;
use super::step::Step;
use super::world::{MS, World};
use crate::random::Random;

/// The steps of one exchange, in groups that are taken or left out together.
type Exchange = VecDeque<Vec<Step>>;

impl World {
    pub(super) fn prefer_echo(&mut self, at: usize, others: &[usize]) -> bool {
        let others: Vec<ReplicaId> = others.iter().copied().map(Self::replica).collect();
        self.nodes[at].core().prefer_echo(&others);
        self.setting.faults > 1
    }
}

/// An echo commit that races a rival write, two recoveries, its own timeout and a restart. Each may be missing or cut
/// short. Afterwards every replica commits by echo.
pub(super) fn race(setting: Setting, random: &mut Random) -> Vec<Step> {
    let order = shuffled((0..setting.replicas).collect(), random);
    let (coordinator, half) = (order[0], setting.replicas / 2);
    let last = setting.replicas - 1;
    // The rival prefers the replicas outside the first quorum.
    let rivals: Vec<usize> = order[..last].iter().rev().copied().take(half).collect();
    let mut rival = commit(order[last], &rivals);
    rival.push_front(vec![Step::AdvanceOne(order[last], *random.pick(&[MS, 40 * MS, 450 * MS]))]);
    let restarted = *random.pick(&order[..=half]);
    let mut exchanges = vec![
        commit(coordinator, &order[1..=half]),
        rival,
        recovery(setting, &order, random),
        recovery(setting, &order, random),
        [vec![Step::Advance(50 * MS), Step::Tick(coordinator), Step::Flush(coordinator, 0)]].into(),
        [vec![Step::Crash(restarted, random.index(2)), Step::Start(restarted), Step::Flush(restarted, 0)]].into(),
    ];
    for (exchange, kept_of_8) in exchanges.iter_mut().zip([8, 7, 8, 2, 2, 2]) {
        if random.below(8) >= kept_of_8 {
            exchange.clear();
        }
    }
    let mut steps: Vec<Step> = exchanges[0].pop_front().unwrap_or_default();
    loop {
        exchanges.retain(|exchange| !exchange.is_empty());
        if exchanges.is_empty() {
            break;
        }
        let at = random.index(exchanges.len());
        let count = exchanges[at].len().min(1 + random.index(8));
        steps.extend(exchanges[at].drain(..count).filter(|_| !random.one_in(12)).flatten());
    }
    for at in 0..setting.replicas {
        let others = shuffled((0..setting.replicas).filter(|other| *other != at).collect(), random);
        steps.push(Step::Echo(at, others[..half].to_vec()));
    }
    steps
}

fn commit(coordinator: usize, others: &[usize]) -> Exchange {
    let submit = Step::Submit(coordinator, SlotSet::of(vec![Slot(0)]));
    let mut exchange =
        Exchange::from([vec![Step::Echo(coordinator, others.to_vec()), submit, Step::Flush(coordinator, 0)]]);
    exchange.extend(others.iter().map(|other| hears(coordinator, *other)));
    for from in others {
        exchange.extend(others.iter().filter(|to| *to != from).map(|to| hears(*from, *to)));
    }
    exchange.extend(others.iter().map(|other| hears(*other, coordinator)));
    exchange
}

/// A recovery by `n - f` replicas, mostly without the coordinator, which is the first of `order`.
fn recovery(setting: Setting, order: &[usize], random: &mut Random) -> Exchange {
    let voters = shuffled(order[usize::from(!random.one_in(6))..].to_vec(), random);
    let (recoverer, others) = (voters[0], &voters[1..setting.replicas - setting.faults]);
    let timeout = vec![Step::Advance(400 * MS), Step::Tick(recoverer), Step::Flush(recoverer, 0)];
    let learns = if recoverer == order[0] { Vec::new() } else { hears(order[0], recoverer) };
    let mut exchange = Exchange::from([learns, timeout]);
    for _phase in 0..2 {
        exchange.extend(others.iter().map(|other| hears(recoverer, *other)));
        exchange.extend(others.iter().map(|other| hears(*other, recoverer)));
    }
    exchange
}

/// A replica reads a journal, and flushes what it says to that.
fn hears(from: usize, to: usize) -> Vec<Step> {
    vec![Step::ReadAll(from, to), Step::Flush(to, 0)]
}

fn shuffled(mut replicas: Vec<usize>, random: &mut Random) -> Vec<usize> {
    for at in (1..replicas.len()).rev() {
        replicas.swap(at, random.index(at + 1));
    }
    replicas
}
