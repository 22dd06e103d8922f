//! Random commands for the history of a bucket.

use types::history::{Attest, Change, Contents, Point, Schedule, Stale};
use types::{Op, ReplicaId};

use super::Draw;

impl Draw {
    pub(super) fn history(&mut self) -> Op {
        let (bucket, name) = (self.bucket(), self.text());
        let period = if self.breaks_rule() { self.pick(&[0, u64::MAX]) } else { self.pick(&[1, 600]) };
        let until_ms = self.now.unix_ms().saturating_add(period);
        let keys: Vec<String> = (0..=self.below(4)).map(|_| self.key()).collect();
        let at = if self.one_in(3) { Point::Time(self.order().timestamp) } else { Point::Snapshot(name.clone()) };
        let change = match self.below(26) {
            0..5 => Change::Create { name, retain_until_ms: self.option(|_| until_ms) },
            5 => Change::Delete { name },
            6 => Change::Retain { name, until_ms },
            7..9 => Change::SetWindow { keep_s: (!self.one_in(4)).then_some(period), may_shorten: self.one_in(2) },
            9 => Change::SetSchedule(Some(Schedule { every_s: period, keep: 1 })),
            10 if keys.len() > 3 => Change::DiscardFormerWindow,
            10 => Change::Tick,
            11 if period == 1 => Change::Rollback(at),
            11 => Change::Recover { at, restores_settings: keys.len() > 2 },
            12 => return Change::Fork { source: bucket, at }.of("fork"),
            13 => return self.pick(&[Change::Detach, Change::Drop]).of("fork"),
            14 => Change::Finish { base: self.order() },
            15..18 => Change::Settle { source: self.bucket(), keys },
            18 => return Change::Settle { source: bucket, keys }.of("fork"),
            19..21 => Change::Restore { at, keys },
            21..23 => {
                Change::Prune(keys.into_iter().map(|key| Stale { key, until: self.option(Self::order) }).collect())
            }
            23 => Change::Seal { name, salt: self.array() },
            24 => Change::Unseal { name },
            _ => {
                let (member, contents) = (ReplicaId(1), Contents { count: 1, root: self.array() });
                Change::Attest(Attest { name, seal: self.order(), member, members: vec![member], contents })
            }
        };
        change.of(&bucket)
    }
}
