//! What a move, a split or a drain checks before it begins: the health, the space and the redundancy of its groups.

use std::collections::{BTreeMap, BTreeSet};

use catalog::groups::moves::LOGIC_WITH_KEPT_COPIES;
use http::StatusCode;
use node::{BucketSurvey, HealthState, Node, Redundancy, Survey};
use s3s::{S3Error, S3Result};
use s3wire::error;
use types::GroupId;
use types::groups::{Route, Span, Terms};
use types::versions::LOGIC_WITH_NEEDED_KEYS;

use super::move_keys;

/// Reasons that a response names.
const REASONS_MAX: usize = 10;
const MIB: f64 = 1024.0 * 1024.0;

/// The move of one bucket.
pub(super) struct Journey {
    pub(super) bucket: String,
    pub(super) route: Route,
    pub(super) goal: Route,
}

/// The keys of one bucket that go from one group to another.
struct Leg<'a> {
    bucket: &'a str,
    from: GroupId,
    to: GroupId,
    /// Their part of what the source has of the bucket.
    share: f64,
    /// What the source reports.
    stored: BucketSurvey,
    is_witnessed: bool,
    /// The source's [`Survey::unusable_keys`].
    unusable_keys: BTreeMap<String, bool>,
}

#[derive(Default)]
struct Findings {
    /// The move cannot succeed.
    obstacles: BTreeSet<String>,
    /// The administrator can accept these.
    objections: BTreeSet<String>,
    warnings: BTreeSet<String>,
}

/// Asks the groups, and returns the warnings unless the moves are refused.
pub(super) async fn check(node: &Node, journeys: &[Journey], terms: Terms, force: bool) -> S3Result<Vec<String>> {
    if node.cluster_version() < LOGIC_WITH_KEPT_COPIES {
        return Ok(vec!["health, space and redundancy are checked only after `entangle cluster upgrade`".to_owned()]);
    }
    let (mut legs, mut found): (Vec<Leg<'_>>, _) = (journeys.iter().flat_map(legs_of).collect(), Findings::default());
    let (sources, targets): (BTreeSet<GroupId>, BTreeSet<GroupId>) = legs.iter().map(|leg| (leg.from, leg.to)).unzip();
    let mut needed_keys = BTreeMap::new();
    for source in sources {
        let own: Vec<&mut Leg<'_>> = legs.iter_mut().filter(|leg| leg.from == source).collect();
        let asked = own.iter().map(|leg| (leg.bucket.to_owned(), None)).collect();
        let mut survey = node.survey(source, asked).await.map_err(|error| error::write(&error))?;
        needed_keys
            .insert(source, survey.needed_keys.take().filter(|_| node.cluster_version() >= LOGIC_WITH_NEEDED_KEYS));
        found.of_source(survey, own);
    }
    for target in targets {
        let own: Vec<&Leg<'_>> = legs.iter().filter(|leg| leg.to == target).collect();
        let asked = own
            .iter()
            .map(|leg| (leg.bucket.to_owned(), leg.stored.rule.clone().filter(|_| !terms.default_placement)))
            .collect();
        let survey = node.survey(target, asked).await.map_err(|error| error::write(&error))?;
        found.of_target(&survey, &own);
        for (source, needed) in needed_keys.iter().filter(|(source, _)| own.iter().any(|leg| leg.from == **source)) {
            let name = survey.health.name.as_str();
            match needed {
                Some(needed) => {
                    found.objections.extend(move_keys::objections(node, *source, (target, name), needed).await);
                }
                None => found.warnings.extend(node.key_service_kind().map(|_| {
                    format!(
                        "the KMS keys that the objects need are not known yet, and were not tried in the group {name}"
                    )
                })),
            }
        }
    }
    if !found.obstacles.is_empty() {
        return Err(refusal(found.obstacles, ""));
    }
    if !found.objections.is_empty() && !force {
        return Err(refusal(found.objections, " To accept that, add --force."));
    }
    Ok([first_of(found.objections), first_of(found.warnings)].concat())
}

impl Findings {
    /// A move is a way out of a failing group, so the source's health is only a warning.
    fn of_source(&mut self, survey: Survey, legs: Vec<&mut Leg<'_>>) {
        self.warnings.extend((survey.health.state >= HealthState::Degraded).then(|| describe_health(&survey)));
        for (leg, stored) in legs.into_iter().zip(survey.buckets) {
            self.note_obstacle(leg.bucket, &survey.health.name, &stored);
            (leg.stored, leg.is_witnessed) = (stored, survey.has_witnesses);
            leg.unusable_keys = survey.unusable_keys.clone().unwrap_or_default();
        }
    }

    fn of_target(&mut self, survey: &Survey, legs: &[&Leg<'_>]) {
        let (name, mut needed) = (&survey.health.name, 0.0);
        match survey.health.state {
            HealthState::Healthy => {}
            HealthState::Unknown => _ = self.warnings.insert(describe_health(survey)),
            _ => _ = self.objections.insert(describe_health(survey)),
        }
        // A move needs no KMS key, but must not make readable objects unreadable.
        for key in survey.unusable_keys.iter().flat_map(BTreeMap::keys) {
            if legs.iter().any(|leg| leg.unusable_keys.get(key) != Some(&true)) {
                self.objections.insert(format!(
                    "a member of the group {name} cannot use the KMS key {key}, so it could not read objects with that key"
                ));
            }
        }
        for (Leg { bucket, share, stored, is_witnessed, .. }, there) in legs.iter().copied().zip(&survey.buckets) {
            self.note_obstacle(bucket, name, there);
            if let Some(loss) = lost_redundancy(stored.redundancy, there.redundancy) {
                self.objections.insert(format!("{bucket} would have less redundancy in the group {name}: {loss}"));
            }
            if *is_witnessed && !survey.has_witnesses {
                self.objections.insert(format!("the group {name} has no witnesses, and would refuse witnessed writes"));
            }
            match stored.len {
                Some(len) => needed += len as f64 * share * there.overhead,
                None => _ = self.warnings.insert(format!("the size of {bucket} is not known yet, so it may not fit")),
            }
        }
        if needed >= survey.free_len as f64 {
            self.objections.insert(format!(
                "the group {name} has {:.0} MiB of free space for moves and needs about {:.0} MiB, so the copy would pause",
                survey.free_len as f64 / MIB,
                (needed / MIB).ceil()
            ));
        }
    }

    fn note_obstacle(&mut self, bucket: &str, group: &str, survey: &BucketSurvey) {
        self.obstacles.extend(survey.obstacle.as_ref().map(|reason| format!("{bucket}: the group {group} {reason}")));
    }
}

fn legs_of(journey: &Journey) -> Vec<Leg<'_>> {
    let mut hashes: BTreeMap<(GroupId, GroupId), u32> = BTreeMap::new();
    for (from, to) in Span::ALL.hashes().filter_map(|hash| journey.route.at(hash).zip(journey.goal.at(hash))) {
        *hashes.entry((from.group, to.group)).or_default() += 1;
    }
    let mut legs = Vec::new();
    for (&(from, to), &count) in hashes.iter().filter(|((from, to), _)| from != to) {
        let held: u32 = hashes.iter().filter(|((source, _), _)| *source == from).map(|(_, count)| count).sum();
        let (share, stored) = (f64::from(count) / f64::from(held), BucketSurvey::default());
        legs.push(Leg {
            bucket: &journey.bucket,
            from,
            to,
            share,
            stored,
            is_witnessed: false,
            unusable_keys: BTreeMap::new(),
        });
    }
    legs
}

fn lost_redundancy(before: Redundancy, after: Redundancy) -> Option<String> {
    let figures = [
        ("members that can fail", before.members, after.members),
        ("regions that can fail", before.regions, after.regions),
        ("copies or shards of a body that can be lost", before.pieces, after.pieces),
    ];
    if let Some((what, before, after)) = figures.into_iter().find(|(_, before, after)| after < before) {
        return Some(format!("the {what} would drop from {before} to {after}"));
    }
    (before.bodies_survive_region && !after.bodies_survive_region)
        .then(|| "its placement would not survive the loss of a region".to_owned())
}

fn describe_health(Survey { health, .. }: &Survey) -> String {
    let problem = health.problems.first().map_or("", String::as_str);
    format!("the health of the group {} is {} ({problem})", health.name, health.state.name())
}

fn refusal(reasons: BTreeSet<String>, advice: &str) -> S3Error {
    let message = format!("Nothing was changed: {}.{advice}", first_of(reasons).join("; "));
    error::custom("BucketCannotMove", StatusCode::CONFLICT, message)
}

fn first_of(reasons: BTreeSet<String>) -> Vec<String> {
    let more = (reasons.len() > REASONS_MAX).then(|| format!("and {} more", reasons.len() - REASONS_MAX));
    reasons.into_iter().take(REASONS_MAX).chain(more).collect()
}
