//! The registry of running journal writers, for statistics and the free-space check.

use std::sync::{Arc, Weak};
use std::time::Duration;

use store::journal::{Statistics, Writer};

/// The journals' writers, which live as long as the loop.
#[derive(Default)]
pub(crate) struct Writers {
    live: Vec<Weak<Writer>>,
    /// What those did that have ended.
    ended: Statistics,
}

impl Writers {
    pub(crate) fn begin(&mut self, writer: &Arc<Writer>) {
        self.live.push(Arc::downgrade(writer));
    }

    pub(crate) fn end(&mut self, writer: &Arc<Writer>) {
        self.live.retain(|live| live.upgrade().is_some_and(|live| !Arc::ptr_eq(&live, writer)));
        self.ended = sum(self.ended, writer.statistics());
    }

    pub(crate) fn statistics(&self) -> Statistics {
        self.live.iter().filter_map(Weak::upgrade).fold(self.ended, |all, writer| sum(all, writer.statistics()))
    }

    /// Those of journals that are written to.
    pub(crate) fn live(&self) -> Vec<Arc<Writer>> {
        self.live.iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn oldest_operation(&self) -> Duration {
        self.live.iter().filter_map(Weak::upgrade).map(|writer| writer.oldest_operation()).max().unwrap_or_default()
    }

    pub(crate) fn is_low(&self) -> bool {
        self.live.iter().filter_map(Weak::upgrade).any(|writer| writer.is_low())
    }
}

fn sum(a: Statistics, b: Statistics) -> Statistics {
    Statistics {
        flushes: a.flushes + b.flushes,
        appends: a.appends + b.appends,
        records: a.records + b.records,
        kept: a.kept + b.kept,
        len: a.len + b.len,
        sealing: a.sealing + b.sealing,
        writing: a.writing + b.writing,
        flushing: a.flushing + b.flushing,
        flushing_max: a.flushing_max.max(b.flushing_max),
    }
}
