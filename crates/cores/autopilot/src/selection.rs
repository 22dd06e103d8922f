//! Selects the key ranges that get a choice of their own.
//!
//! Each bucket is selected. If there are many, the root is selected in their place, so that one lease serves them all. A prefix
//! inside a selected range becomes an *exception* if, over its record, a choice of its own would have saved more than an
//! exception costs. One pass up the tree finds the cheapest set of exceptions for each choice that the parent could make.

use types::command::PutZone;

use crate::candidates::{Candidates, DECISION_MS, lowest, upkeep};
use crate::latency::{Choice, Correction, Network, members_of, ratio};
use crate::plan::{PLACEMENTS_MAX, is_inside, overlaps};
use crate::ranges::{Range, Ranges, parent};
use crate::record::Record;

/// The root is selected from the second number of tracked buckets on, and until there are fewer than the first.
const POOLED_BUCKETS: (usize, usize) = (16, 32);
/// The least and the most rounds with writes that a written prefix needs to become an exception. A shorter burst is over
/// before that takes effect.
const WRITTEN_ROUNDS: (f64, f64) = (3.5, 30.0);
/// Rounds for which an exception, or the root, stays in the plan. A new pilot needs them to see its load.
const PLACED_ROUNDS_MIN: u32 = 60;
/// The standard deviations of its saving by which an exception must pay.
const DEVIATIONS: f64 = 3.0;
/// The share of its price that an exception in the plan must still save.
const INCUMBENT_SHARE: f64 = 0.25;
/// How many times a placement's saving another range must save to displace it, so that two ranges do not take turns.
const DISPLACEMENT_FACTOR: f64 = 2.0;

/// Marks the selected and the manual ranges. Without `has_exceptions`, only buckets are selected.
pub(crate) fn select(ranges: &mut Ranges, network: &Network, manual: &[PutZone], has_exceptions: bool) {
    for (prefix, range) in &mut ranges.by_prefix {
        range.is_manual = if has_exceptions { is_inside(manual, prefix) } else { overlaps(manual, prefix) };
    }
    let mut entries =
        ranges.by_prefix.iter().filter(|(prefix, range)| prefix.is_empty() || !range.is_manual).peekable();
    let Some((_, root)) = entries.next() else { return };
    let root = Tree::new("", root, false, &mut entries);
    // A new pilot has not seen all buckets yet.
    let is_kept = is_new(root.range) && !root.range.is_manual;
    let buckets_min = if root.range.is_selected { POOLED_BUCKETS.0 } else { POOLED_BUCKETS.1 };
    let is_pooled = is_kept || root.children.len() >= buckets_min;
    let tops = if is_pooled && has_exceptions { core::slice::from_ref(&root) } else { &root.children };
    let mut selected: Vec<(f64, &Tree<'_>)> = Vec::new();
    for top in tops {
        let record = &top.record;
        let has_homes = record.total.write_pairs > 0.0;
        let candidates = Candidates::new(network, &record.total.reads, |it| record.justifies_lease(it), has_homes);
        let costs = Costs::new(top, &Prices { network, candidates, has_exceptions }, &vec![0.0; network.size()]);
        selected.push((costs.totals[0].1 - costs.totals[costs.best].1, top));
        costs.find_exceptions(costs.best, &mut selected);
    }
    // The busiest ranges get the places that are left, so that they can learn their cycles.
    let rank = |(saving, tree): &(f64, &Tree<'_>)| {
        let factor = if tree.range.is_placed() { DISPLACEMENT_FACTOR } else { 1.0 };
        (factor * saving, tree.range.is_placed(), tree.record.total.requests())
    };
    selected.sort_by(|a, b| {
        let (a, b) = (rank(a), rank(b));
        b.0.total_cmp(&a.0).then(b.1.cmp(&a.1)).then(b.2.total_cmp(&a.2))
    });
    let ids: Vec<u64> = selected.iter().take(PLACEMENTS_MAX).map(|(_, tree)| tree.range.id).collect();
    ranges.by_prefix.values_mut().for_each(|range| range.is_selected = ids.contains(&range.id));
}

fn is_new(range: &Range) -> bool {
    range.placed_rounds.is_some_and(|rounds| rounds < PLACED_ROUNDS_MIN)
}

struct Tree<'a> {
    range: &'a Range,
    depth: u32,
    /// Whether the plan gives its keys a holder. The position of a range that inherits is a round behind.
    is_leased: bool,
    /// Of the range and all its descendants.
    record: Record,
    /// The rounds with writes that it needs to become an exception, if it is written.
    written_rounds_min: f64,
    children: Vec<Self>,
}

impl<'a> Tree<'a> {
    /// Takes the range's descendants from the front of `rest`.
    fn new(
        prefix: &str,
        range: &'a Range,
        inherits_lease: bool,
        rest: &mut core::iter::Peekable<impl Iterator<Item = (&'a String, &'a Range)>>,
    ) -> Self {
        let depth = prefix.matches('/').count() as u32;
        let is_leased = range.placement().map_or(inherits_lease, |choice| choice.holders != 0);
        let mut tree =
            Self { range, depth, is_leased, record: range.own.clone(), written_rounds_min: 0.0, children: Vec::new() };
        while let Some((inner, range)) = rest.next_if(|(inner, _)| inner.starts_with(prefix)) {
            debug_assert_eq!(parent(inner), Some(prefix));
            let child = Self::new(inner, range, is_leased, rest);
            tree.record.add(&child.record);
            tree.children.push(child);
        }
        let rounds = tree.children_written_rounds_min();
        tree.children.iter_mut().for_each(|child| child.written_rounds_min = rounds);
        tree
    }

    fn children_written_rounds_min(&self) -> f64 {
        // One burst a minute is taken for lasting at once. Waiting would cost the rest of the range its lease meanwhile.
        let is_hasty =
            self.range.position.choice.holders != 0 && !self.children.iter().any(|child| is_new(child.range));
        // Where directories are first written and then read, a new one probably will be too, and is to keep the lease.
        let records = self.children.iter().map(|child| &child.record);
        let read = records.filter(|record| 3.0 * record.total.reads.iter().sum::<f64>() > record.total.requests());
        let longest = read.map(|record| record.written_rounds).fold(0.0, f64::max);
        let (least, most) = WRITTEN_ROUNDS;
        (if is_hasty && longest < least { 0.0 } else { least + 1.5 * longest }).min(most)
    }
}

struct Prices<'a> {
    network: &'a Network,
    candidates: Candidates,
    has_exceptions: bool,
}

/// What a tree's record costs under each candidate, with the best exceptions inside it.
struct Costs<'a> {
    tree: &'a Tree<'a>,
    totals: Vec<(Choice, f64)>,
    best: usize,
    /// The price of making the tree an exception.
    price: f64,
    /// By member: the cost of the listings of the enclosing prefixes, if an exception takes the member's lease from them.
    listing_costs: Vec<f64>,
    children: Vec<Self>,
}

impl<'a> Costs<'a> {
    fn new(tree: &'a Tree<'a>, prices: &Prices<'_>, listing_costs: &[f64]) -> Self {
        let (network, own) = (prices.network, &tree.range.own);
        let costs = prices.candidates.costs(network, [&own.total], Correction::PRIOR);
        let mut totals: Vec<(Choice, f64)> = costs.iter().map(|(choice, [cost])| (*choice, cost.total())).collect();
        let listed = |(member, above): (usize, &f64)| above + own.listings[member] * network.majority_ms(member);
        let inner_costs: Vec<f64> = listing_costs.iter().enumerate().map(listed).collect();
        let children: Vec<Self> = tree.children.iter().map(|child| Self::new(child, prices, &inner_costs)).collect();
        for child in &children {
            for (at, (_, total)) in totals.iter_mut().enumerate() {
                *total += child.as_exception(at).unwrap_or(child.totals[at].1);
            }
        }
        let (best, _) = lowest(totals.iter().map(|(choice, total)| total + upkeep(*choice)));
        let price = if prices.has_exceptions { price(tree, totals[0].1, totals[best].0) } else { f64::INFINITY };
        Self { tree, totals, best, price, listing_costs: listing_costs.to_vec(), children }
    }

    /// The cost as an exception from a candidate, if it is to be one.
    fn as_exception(&self, inherited: usize) -> Option<f64> {
        let ((outer, joined), (inner, apart)) = (self.totals[inherited], self.totals[self.best]);
        let listings: f64 = members_of(outer.holders & !inner.holders).map(|member| self.listing_costs[member]).sum();
        Some(apart + self.price + listings)
            .filter(|cost| *cost < joined || (is_new(self.tree.range) && cost.is_finite()))
    }

    /// Adds the exceptions inside the tree under a candidate, each with its saving.
    fn find_exceptions(&self, choice: usize, found: &mut Vec<(f64, &'a Tree<'a>)>) {
        for child in &self.children {
            let is_exception = child.as_exception(choice).is_some();
            found.extend(is_exception.then(|| (child.totals[choice].1 - child.totals[child.best].1, child.tree)));
            child.find_exceptions(if is_exception { child.best } else { choice }, found);
        }
    }
}

/// What an exception with this choice must save. Without leases and home, the tree's record costs `off`.
fn price(tree: &Tree<'_>, off: f64, choice: Choice) -> f64 {
    let (record, is_placed) = (&tree.record, tree.range.is_placed());
    if !is_placed && record.is_written() && record.written_rounds < tree.written_rounds_min {
        return f64::INFINITY;
    }
    // Writes that have ended must not take an inherited lease from the members that now read their objects.
    let takes_lease = choice.holders == 0 && tree.is_leased;
    if !is_placed && takes_lease && record.last.writes.iter().all(|writes| *writes <= 0.0) {
        return f64::INFINITY;
    }
    // Only a mix of reads and writes leaves in doubt which choice is right.
    let (reads, writes): (f64, f64) = (record.total.reads.iter().sum(), record.total.writes.iter().sum());
    let noise = (reads.min(writes) + 1.0).sqrt() * ratio(off, reads + writes);
    // Of equally good exceptions, the one without holders wins, and then the shallower: new directories are then leased.
    let preference = (if choice.holders == 0 { 1.0 } else { 1.5 }) + 0.02 * f64::from(tree.depth);
    (DECISION_MS + DEVIATIONS * noise) * preference * if is_placed { INCUMBENT_SHARE } else { 1.0 }
}
