//! Lists of steps: drawn from a seed, written as text, and read back.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, ensure};
use bench::random::Random;

use super::kinds::{CATCH_UP, KINDS, Kind, LATER_FEATURES, LATEST_FEATURES, LAYOUT, REPLICATION, SITE_FEATURES};

/// A layout and steps. A step names its bucket, snapshot or node by role, so every sublist is a valid plan too.
#[derive(Clone, PartialEq, Debug)]
pub struct Plan {
    pub(super) layout: Step,
    pub(super) steps: Vec<Step>,
}

impl Plan {
    /// The plan of a seed. Each of `fixed` overrides a choice: `FEATURE`, `no-FEATURE`, or `NAME=VALUE` of the layout.
    pub fn draw(seed: u64, len: usize, fixed: &[String]) -> anyhow::Result<Self> {
        let mut random = Random::new(seed);
        let all: BTreeSet<&str> = KINDS
            .iter()
            .flat_map(|kind| kind.arguments.iter().map(|argument| argument.1).chain([kind.feature]))
            .collect();
        // With few features, the same ones meet again and again. With many, rare pairs meet.
        let percent = 45 + random.below(50);
        let mut features = all.clone();
        let (mut later, mut of_sites) = (Random::new(!seed), Random::new(seed ^ (1 << 62)));
        let (mut latest, mut of_replication) = (Random::new(seed ^ (1 << 61)), Random::new(seed ^ (1 << 60)));
        features.retain(|feature| {
            let source = if *feature == CATCH_UP {
                return true;
            } else if *feature == REPLICATION {
                &mut of_replication
            } else if LATER_FEATURES.contains(feature) {
                &mut later
            } else if LATEST_FEATURES.contains(feature) {
                &mut latest
            } else if SITE_FEATURES.contains(feature) {
                &mut of_sites
            } else {
                &mut random
            };
            feature.is_empty() || source.chance(percent)
        });
        for choice in fixed.iter().filter(|choice| !choice.contains('=')) {
            let name = choice.trim_start_matches("no-");
            ensure!(!name.is_empty() && all.contains(name), "{name:?} is not one of the features {all:?}");
            features.remove(name);
            features.extend(all.get(choice.as_str()));
        }
        let sites: BTreeSet<&str> = SITE_FEATURES.into_iter().filter(|feature| features.remove(*feature)).collect();
        let catches_up = features.remove(CATCH_UP);
        let fix = |layout: &mut Step| {
            fixed.iter().filter(|choice| choice.contains('=')).try_for_each(|choice| layout.set(choice))
        };
        let mut layout = Step::draw(&LAYOUT, &features, &mut random);
        layout.insert("grown", if seed % 2 == 1 { "yes" } else { "no" });
        fix(&mut layout)?;
        if layout.number("members") > 1 {
            layout.arguments.extend(Step::draw(&LAYOUT, &sites, &mut of_sites).arguments);
            fix(&mut layout)?;
            features.extend(sites);
            features.extend((catches_up && layout.has("grown")).then_some(CATCH_UP));
        }
        let kinds = KINDS.iter().filter(|kind| features.contains(kind.feature));
        let urn: Vec<&Kind> = kinds.flat_map(|kind| (0..kind.weight).map(move |_| kind)).collect();
        let mut steps: Vec<Step> =
            (0..len).map(|_| Step::draw(pick(&urn, &mut random), &features, &mut random)).collect();
        // Most faults need several steps on one object, so a step often stays with the previous bucket and key.
        for name in ["bucket", "key"] {
            let mut previous = "";
            for step in steps.iter_mut().filter(|step| !step.get(name).is_empty()) {
                if !random.chance(60) || step.set(&format!("{name}={previous}")).is_err() {
                    previous = step.get(name);
                }
            }
        }
        Ok(Self { layout, steps })
    }

    /// Whether a step makes files unreadable through their permissions, which root would ignore.
    #[must_use]
    pub fn needs_permissions(&self) -> bool {
        self.steps.iter().any(|step| step.kind.name == "lose-bodies" || step.get("bodies") == "unreadable")
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        [&self.layout].into_iter().chain(&self.steps).try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl FromStr for Plan {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut steps = lines.map(str::parse).collect::<anyhow::Result<Vec<Step>>>()?;
        ensure!(steps.iter().rposition(|step| step.kind == &LAYOUT) == Some(0), "a plan begins with its only layout");
        Ok(Self { layout: steps.remove(0), steps })
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Step {
    pub(super) kind: &'static Kind,
    /// The arguments that do not have their default.
    pub(super) arguments: BTreeMap<&'static str, &'static str>,
}

impl Step {
    /// The value of an argument, or `""` if this kind of step has none of that name.
    pub(super) fn get(&self, name: &str) -> &'static str {
        let default = || self.kind.arguments.iter().find(|argument| argument.0 == name)?.2.split(' ').next();
        self.arguments.get(name).copied().or_else(default).unwrap_or_default()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name) == "yes"
    }

    pub(super) fn number(&self, name: &str) -> usize {
        self.get(name).parse().unwrap_or_default()
    }

    /// Whether its kind, or an argument without its default, belongs to a feature.
    pub(super) fn uses(&self, feature: &str) -> bool {
        let mut arguments = self.kind.arguments.iter().filter(|argument| argument.1 == feature);
        self.kind.feature == feature || arguments.any(|argument| self.arguments.contains_key(argument.0))
    }

    /// The same step with all defaults, for commands that must run exactly once.
    pub(super) fn plain(&self) -> Self {
        Self { kind: self.kind, arguments: BTreeMap::new() }
    }

    fn draw(kind: &'static Kind, features: &BTreeSet<&str>, random: &mut Random) -> Self {
        let mut step = Self { kind, arguments: BTreeMap::new() };
        for (name, _, values) in kind.arguments.iter().filter(|argument| features.contains(argument.1)) {
            step.insert(name, pick(&values.split(' ').collect::<Vec<_>>(), random));
        }
        if !matches!(step.get("run"), "interrupt" | "crash") {
            step.arguments.remove("ms");
        }
        step
    }

    fn set(&mut self, assignment: &str) -> anyhow::Result<()> {
        let (name, value) = assignment.split_once('=').with_context(|| format!("{assignment} is not NAME=VALUE"))?;
        let argument = self.kind.arguments.iter().find(|argument| argument.0 == name);
        let (name, _, values) = argument.with_context(|| format!("{} has no argument {name}", self.kind.name))?;
        let value = values.split(' ').find(|known| *known == value);
        self.insert(name, value.with_context(|| format!("{name} must be one of: {values}"))?);
        Ok(())
    }

    fn insert(&mut self, name: &'static str, value: &'static str) {
        self.arguments.remove(name);
        if self.get(name) != value {
            self.arguments.insert(name, value);
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name)?;
        self.arguments.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}

impl FromStr for Step {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> anyhow::Result<Self> {
        let mut words = line.split_whitespace();
        let name = words.next().unwrap_or_default();
        let kind = KINDS.iter().chain([&LAYOUT]).find(|kind| kind.name == name);
        let mut step = Self { kind: kind.with_context(|| format!("unknown step {name}"))?, arguments: BTreeMap::new() };
        words.try_for_each(|word| step.set(word))?;
        Ok(step)
    }
}

fn pick<T: Copy>(from: &[T], random: &mut Random) -> T {
    from[random.below(from.len() as u64) as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_one_plan_which_reads_back() -> anyhow::Result<()> {
        let mut drawn = BTreeSet::new();
        for seed in 0..60 {
            let plan = Plan::draw(seed, 100, &[])?;
            assert_eq!(plan.to_string().parse::<Plan>()?, Plan::draw(seed, 100, &[])?);
            drawn.extend(plan.steps.iter().map(|step| step.kind.name));
        }
        assert_eq!(drawn.len(), KINDS.len());
        Ok(())
    }

    #[test]
    fn choices_can_be_fixed() -> anyhow::Result<()> {
        let plan = Plan::draw(1, 300, &["members=5", "backups", "no-snapshots"].map(str::to_owned))?;
        let has = |feature| plan.steps.iter().any(|step| step.kind.feature == feature);
        assert_eq!((plan.layout.number("members"), has("backups"), has("snapshots")), (5, true, false));
        assert!(Plan::draw(1, 1, &["snapshot".to_owned()]).is_err());
        Ok(())
    }

    #[test]
    fn only_layouts_with_several_members_draw_regions_and_arbiters() -> anyhow::Result<()> {
        for seed in 0..20 {
            let with = Plan::draw(seed, 300, &SITE_FEATURES.map(str::to_owned))?;
            let without = Plan::draw(seed, 300, &SITE_FEATURES.map(|feature| format!("no-{feature}")))?;
            assert_eq!(with == without, without.layout.number("members") == 1);
        }
        Ok(())
    }

    #[test]
    fn half_of_the_seeds_start_grown_and_only_those_catch_up() -> anyhow::Result<()> {
        for seed in 0..20 {
            let plan = Plan::draw(seed, 1000, &[])?;
            let (is_grown, is_cluster) = (plan.layout.has("grown"), plan.layout.number("members") > 1);
            assert_eq!(is_grown, seed % 2 == 1);
            assert_eq!(plan.steps.iter().any(|step| step.uses(CATCH_UP)), is_grown && is_cluster);
        }
        assert!(!Plan::draw(1, 1, &["grown=no".to_owned()])?.layout.has("grown"));
        Ok(())
    }

    #[test]
    fn mistakes_in_a_plan_are_refused() {
        for text in ["", "put", "layout\nlayout", "layout\npat", "layout\nput key", "layout\nput key=9", "layout a=1"] {
            assert!(text.parse::<Plan>().is_err(), "{text}");
        }
    }
}
