//! A queue that shares bytes equally between access keys, by self-clocked fair queueing.

use std::collections::{BTreeMap, VecDeque};

/// The items that keep their order among each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Flow {
    /// A hash of the access key.
    key: u64,
    /// Each access key has an express flow and an ordinary one, which split its share.
    pub is_express: bool,
}

impl Flow {
    /// One of the two flows of an access key.
    #[must_use]
    pub fn new(principal: &str, is_express: bool) -> Self {
        // FNV-1a. Keys that collide only share their bandwidth.
        let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        Self { key: principal.bytes().fold(0xcbf2_9ce4_8422_2325, mix), is_express }
    }

    fn sibling(self) -> Self {
        Self { is_express: !self.is_express, ..self }
    }
}

/// Serves the flow whose first item would finish first if all flows were sent at once. The caller bounds it.
pub struct FairQueue<T> {
    /// Only flows with items.
    flows: BTreeMap<Flow, Backlog<T>>,
    /// The virtual time: the bytes that a flow has been served if it was never empty.
    served: u64,
    count: usize,
    bytes: u64,
}

struct Backlog<T> {
    /// The virtual time at which the first item begins.
    start: u64,
    bytes: u64,
    entries: VecDeque<Entry<T>>,
}

struct Entry<T> {
    len: u64,
    since_ns: u64,
    item: T,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { flows: BTreeMap::new(), served: 0, count: 0, bytes: 0 }
    }
}

impl<T> FairQueue<T> {
    /// The number of items.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether no item waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds an item of `len` bytes.
    pub fn push(&mut self, flow: Flow, len: u64, now_ns: u64, item: T) {
        let start = self.served;
        let backlog = self.flows.entry(flow).or_insert_with(|| Backlog { start, bytes: 0, entries: VecDeque::new() });
        backlog.entries.push_back(Entry { len, since_ns: now_ns, item });
        backlog.bytes += len;
        self.bytes += len;
        self.count += 1;
    }

    /// The item whose turn it is.
    #[must_use]
    pub fn peek(&self) -> Option<&T> {
        Some(&self.flows.get(&self.next()?.1)?.entries.front()?.item)
    }

    /// Removes the item whose turn it is.
    pub fn pop(&mut self) -> Option<T> {
        let (finish, flow) = self.next()?;
        self.served = self.served.max(finish);
        self.flows.get_mut(&flow)?.start = finish;
        self.remove(flow, VecDeque::pop_front)
    }

    /// Removes an item that was pushed before `before_ns`, if there is one.
    pub fn pop_expired(&mut self, before_ns: u64) -> Option<T> {
        let is_expired = |backlog: &Backlog<T>| backlog.entries.front().is_some_and(|first| first.since_ns < before_ns);
        let (flow, _) = self.flows.iter().find(|(_, backlog)| is_expired(backlog))?;
        self.remove(*flow, VecDeque::pop_front)
    }

    /// Removes the newest item of the longest flow, if the queue exceeds a limit. So a flood displaces only itself.
    pub fn pop_excess(&mut self, count_max: usize, bytes_max: u64) -> Option<T> {
        let (flow, _) = if self.count > count_max {
            self.flows.iter().max_by_key(|(_, backlog)| backlog.entries.len())?
        } else if self.bytes > bytes_max {
            self.flows.iter().max_by_key(|(_, backlog)| backlog.bytes)?
        } else {
            return None;
        };
        self.remove(*flow, VecDeque::pop_back)
    }

    /// Removes the items for which `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        (self.count, self.bytes) = (0, 0);
        self.flows.retain(|_, backlog| {
            backlog.entries.retain(|entry| keep(&entry.item));
            backlog.bytes = backlog.entries.iter().map(|entry| entry.len).sum();
            self.count += backlog.entries.len();
            self.bytes += backlog.bytes;
            !backlog.entries.is_empty()
        });
    }

    /// All items, in no particular order.
    pub fn into_items(self) -> impl Iterator<Item = T> {
        self.flows.into_values().flat_map(|backlog| backlog.entries).map(|entry| entry.item)
    }

    /// The flow whose turn it is, and the virtual time at which its first item finishes.
    fn next(&self) -> Option<(u64, Flow)> {
        let finish = |(flow, backlog): (&Flow, &Backlog<T>)| {
            let flows_of_key = 1 + u64::from(self.flows.contains_key(&flow.sibling()));
            Some((backlog.start + backlog.entries.front()?.len * flows_of_key, *flow))
        };
        self.flows.iter().filter_map(finish).min()
    }

    fn remove(&mut self, flow: Flow, take: fn(&mut VecDeque<Entry<T>>) -> Option<Entry<T>>) -> Option<T> {
        let backlog = self.flows.get_mut(&flow)?;
        let entry = take(&mut backlog.entries)?;
        backlog.bytes -= entry.len;
        self.bytes -= entry.len;
        self.count -= 1;
        if backlog.entries.is_empty() {
            self.flows.remove(&flow);
        }
        Some(entry.item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(queue: &mut FairQueue<(char, u64)>, key: char, is_express: bool, count: u64, len: u64) {
        (0..count).for_each(|at| queue.push(Flow::new(&key.to_string(), is_express), len, at, (key, len)));
    }

    #[test]
    fn keys_get_equal_bytes_whatever_they_queue() {
        let mut queue = FairQueue::default();
        fill(&mut queue, 'a', false, 1_000, 10_000);
        fill(&mut queue, 'a', true, 1_000, 500);
        fill(&mut queue, 'b', false, 200, 2_000);
        let served: Vec<_> = (0..300).map_while(|_| queue.pop()).collect();
        let bytes = |key| served.iter().filter(|(of, _)| *of == key).map(|(_, len)| len).sum::<u64>();
        assert!(bytes('a').abs_diff(bytes('b')) <= 12_000 && bytes('b') > 150_000, "{} {}", bytes('a'), bytes('b'));
    }

    #[test]
    fn a_small_write_overtakes_large_ones_and_cannot_starve_them() {
        let mut queue = FairQueue::default();
        fill(&mut queue, 'a', false, 10, 10_000);
        queue.pop();
        fill(&mut queue, 'a', true, 100, 500);
        let large = (0..100).position(|_| queue.pop() == Some(('a', 10_000)));
        assert!(matches!(large, Some(19 | 20)), "{large:?}");
    }

    #[test]
    fn limits_remove_the_oldest_items_and_those_of_the_longest_flow() {
        let mut queue = FairQueue::default();
        fill(&mut queue, 'a', false, 5, 10);
        fill(&mut queue, 'b', false, 2, 100);
        assert_eq!(queue.pop_excess(7, 250), None);
        assert_eq!(queue.pop_excess(6, 250), Some(('a', 10)));
        assert_eq!(queue.pop_excess(6, 200), Some(('b', 100)));
        assert_eq!(core::iter::from_fn(|| queue.pop_expired(2)).count(), 3);
        assert_eq!(queue.len(), 2);
        queue.retain(|(key, _)| *key != 'a');
        assert!(queue.is_empty() && queue.pop().is_none());
    }
}
