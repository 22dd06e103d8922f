//! The events of the moving bucket. Each group sends its own in order, at its own pace.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use catalog::notify;
use types::attributes::{BucketChange, ConfigureBucket};
use types::notify::{Cursor, Notify, Progress, Rule, Target};
use types::{GroupId, Op, OrderKey};

use super::super::check::{Checked, EARLY_EVENT};
use super::super::site::{Site, read};
use super::super::world::done;
use super::oracle::BUCKET;

const TARGET: &str = "hook";

#[derive(Default)]
pub(super) struct Events {
    unsent: BTreeMap<GroupId, VecDeque<(&'static str, OrderKey)>>,
    last_sent: BTreeMap<&'static str, OrderKey>,
    /// A restore repeats some events and loses others.
    has_restored: bool,
}

impl Events {
    pub(super) fn subscribe(root: &mut Site) {
        let target = Target {
            name: TARGET.to_owned(),
            address: String::new(),
            buckets: Vec::new(),
            sealed: Bytes::new(),
            store: None,
        };
        done(root, Op::Notify(Box::new(Notify::PutTarget { target, start: Cursor::default(), replaces: false })));
        let rule = Rule { target: TARGET.to_owned(), events: vec!["s3:*".to_owned()], ..Rule::default() };
        let change = BucketChange::Notifications(vec![rule]);
        done(root, Op::ConfigureBucket(ConfigureBucket { bucket: BUCKET.to_owned(), change }));
    }

    /// Notes the write that a site has just executed.
    pub(super) fn record(&mut self, site: &Site, key: &'static str) {
        self.unsent.entry(site.group).or_default().push_back((key, site.last_order()));
    }

    pub(super) fn restore(&mut self, group: GroupId) {
        self.unsent.remove(&group);
        self.has_restored = true;
    }

    /// Sends what a site may send, and records its progress if a move waits for that.
    pub(super) fn send(&mut self, site: &mut Site) -> Checked {
        let (unsent, row) = (self.unsent.entry(site.group).or_default(), site.bucket(BUCKET));
        let gate = row.as_ref().and_then(|row| row.gate());
        while let Some((key, order)) =
            unsent.pop_front_if(|(_, order)| !gate.is_some_and(|gate| gate.delays_event(order.timestamp)))
        {
            if self.last_sent.insert(key, order) > Some(order) && !self.has_restored {
                return Err(format!("an event of {key} {EARLY_EVENT} of group {}", site.group));
            }
        }
        let rules = read(notify::rules(&site.state, BUCKET));
        let cursor = Cursor { index: 0, timestamp: unsent.front().map_or(site.now.plus_ns(1), |(_, it)| it.timestamp) };
        let is_news = read(notify::progress(&site.state, TARGET)).is_some_and(|known| known.cursor != cursor);
        if is_news && rules.0.len() > read(notify::obsolete(&site.state, &rules)) + 1 {
            let advance = Notify::Advance(TARGET.to_owned(), Progress { cursor, ..Progress::default() });
            site.execute(Op::Notify(Box::new(advance)));
        }
        Ok(())
    }
}
