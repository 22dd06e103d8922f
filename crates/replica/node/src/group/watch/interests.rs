//! The index of watchers by bucket and prefix. The cost of a change depends only on the number of watchers that it
//! matches.

use core::ops::Bound;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::change::Change;
use super::look::Filter;
use super::tail::Listener;

/// Listeners by bucket, and there by prefix. The empty bucket stands for all.
#[derive(Default)]
pub(super) struct Interests(HashMap<String, BTreeMap<String, Vec<Arc<Listener>>>>);

impl Interests {
    pub(super) fn add(&mut self, filter: &Filter, listener: Arc<Listener>) {
        let prefixes = self.0.entry(filter.bucket.clone()).or_default();
        prefixes.entry(filter.prefix.clone()).or_default().push(listener);
    }

    pub(super) fn remove(&mut self, filter: &Filter, listener: &Arc<Listener>) {
        let Some(prefixes) = self.0.get_mut(&filter.bucket) else { return };
        let Some(listeners) = prefixes.get_mut(&filter.prefix) else { return };
        if let Some(place) = listeners.iter().position(|other| Arc::ptr_eq(other, listener)) {
            listeners.swap_remove(place);
        }
        if listeners.is_empty() {
            prefixes.remove(&filter.prefix);
        }
        if prefixes.is_empty() {
            self.0.remove(&filter.bucket);
        }
    }

    /// Tells a change to everyone who wants it.
    pub(super) fn tell(&self, change: &Change) {
        for prefixes in [change.bucket.as_str(), ""].into_iter().filter_map(|bucket| self.0.get(bucket)) {
            each_prefix(prefixes, &change.key, |listeners| {
                listeners.iter().for_each(|listener| listener.hear(change.index));
            });
        }
    }

    pub(super) fn each(&self, visit: impl FnMut(&Arc<Listener>)) {
        self.0.values().flat_map(BTreeMap::values).flatten().for_each(visit);
    }
}

/// Visits what stands under the prefixes of a key, the longest first. Every step shortens what is left to look for.
fn each_prefix<T>(prefixes: &BTreeMap<String, T>, key: &str, mut visit: impl FnMut(&T)) {
    let mut left = Some(key);
    while let Some(longest) = left {
        let below = (Bound::Unbounded, Bound::Included(longest));
        let Some((prefix, value)) = prefixes.range::<str, _>(below).next_back() else { return };
        left = if longest.starts_with(prefix.as_str()) {
            visit(value);
            prefix.char_indices().next_back().map(|(last, _)| &longest[..last])
        } else {
            // The greatest one at or below the key is no prefix of it, so none is that is longer than what the two have in common.
            let common = longest.bytes().zip(prefix.bytes()).take_while(|(a, b)| a == b).count();
            Some(&longest[..longest.floor_char_boundary(common)])
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_prefix_of_a_key_is_found_and_nothing_else() {
        let all = ["", "a", "a/", "a/b", "a/b/c", "a/bb", "a/é", "a/éa", "a/è", "b", "é", "z"];
        // Every subset of them.
        for chosen in 0_u32..1 << all.len() {
            let names = (0..).zip(all).filter(|(bit, _)| chosen >> bit & 1 == 1).map(|(_, name)| name);
            let prefixes: BTreeMap<String, &str> = names.clone().map(|name| (name.to_owned(), name)).collect();
            for key in ["", "a", "a/b/c/d", "a/ba", "a/bb", "a/éa", "a/êa", "b/", "é", "ë", "0", "zz"] {
                let mut found = Vec::new();
                each_prefix(&prefixes, key, |name| found.push(*name));
                found.reverse();
                let expected: Vec<&str> = names.clone().filter(|name| key.starts_with(name)).collect();
                assert_eq!(found, expected, "{key} in {prefixes:?}");
            }
        }
    }
}
