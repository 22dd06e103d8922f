//! The drill of `docs/sites.md#two-data-centres`: under load, each site is cut off in turn, and one centre is destroyed and rebuilt.
//!
//! The usual clients record a history for the linearizability checker. Beside them, `probes` measure the pauses by
//! object size. Every change of the cluster is made with the guide's commands (`guide`).

mod guide;
mod probes;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::history::Micros;
use super::worker::Shared;
use super::world::World;
use super::{Crew, Options, Summary, Unfounded, all_serve, seconds};
use guide::Site;
use probes::{PAUSE_MAX_US, Probes};

/// How long requests are measured after a loss. It exceeds the limit, so that a request which never ends is noticed.
const OUTAGE: Duration = Duration::from_secs(8);
/// The load before the first fault.
const WARM_UP: Duration = Duration::from_secs(5);

/// The members of the two data centres, and the arbiter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Layout {
    /// Two members in each centre.
    #[value(name = "2+2+1")]
    TwoEach,
    /// One member in each centre, with `--min-copies 1`.
    #[value(name = "1+1+1")]
    OneEach,
}

/// Runs the drill, and then checks every response. `say` receives a table of the pauses.
pub async fn lose_sites(
    options: &Options,
    layout: Layout,
    say: &mut (dyn FnMut(&str) + Send),
) -> anyhow::Result<Summary> {
    let per_centre = match layout {
        Layout::TwoEach => 2,
        Layout::OneEach => 1,
    };
    let sites = [
        Site { region: "london", places: (0..per_centre).collect(), is_arbiter: false },
        Site { region: "paris", places: (per_centre..2 * per_centre).collect(), is_arbiter: false },
        Site { region: "frankfurt", places: vec![2 * per_centre], is_arbiter: true },
    ];
    let mut world = Box::pin(guide::set_up(options, &sites)).await.context(Unfounded)?;
    say(&guide::describe(&mut world, 0).await);
    let crew = Crew::start(options, Shared::new(world.clients()?))?;
    let probes = Probes::start(&crew.shared, &sites.each_ref().map(|site| site.places[0]));
    let drill = Drill { world: &mut world, shared: crew.shared.clone(), probes, say: &mut *say };
    let outcome = Box::pin(drill.run(&sites)).await;
    crew.end(outcome, &mut world, &[], say).await
}

struct Drill<'a> {
    world: &'a mut World,
    shared: Arc<Shared>,
    probes: Probes,
    say: &'a mut (dyn FnMut(&str) + Send),
}

impl Drill<'_> {
    async fn run(mut self, sites: &[Site; 3]) -> anyhow::Result<()> {
        let outcome = self.all_steps(sites).await;
        if outcome.is_err() {
            for place in 0..self.shared.places() {
                let status = guide::describe(self.world, place).await;
                (self.say)(&status);
            }
        }
        outcome
    }

    async fn all_steps(&mut self, sites: &[Site; 3]) -> anyhow::Result<()> {
        (self.say)("The longest pause at the other sites, in seconds:\n");
        (self.say)(&probes::heading());
        tokio::time::sleep(WARM_UP).await;
        self.report("no fault", 0, &[]);
        for site in sites {
            self.cut_off(site).await?;
            self.reconnect(site).await?;
        }

        // The first centre has the node that created the cluster.
        let [lost, survivor, _] = sites;
        let since = self.shared.now();
        self.world.lose(&lost.places).await?;
        self.measure_outage(&format!("{} destroyed", lost.region), since, lost).await?;
        guide::erase(self.world, lost)?;
        let survived = self.probes.read_all(survivor.places[0]).await.context("after the centre was destroyed")?;

        let since = self.shared.now();
        guide::rebuild(self.world, lost, survivor.places[0]).await.context("rebuilding the centre")?;
        self.regain_health(&format!("{} rebuilt", lost.region), since, lost).await?;

        // Health says that a region may fail again, so the rebuilt centre must hold every object.
        self.cut_off(survivor).await?;
        let rebuilt = self.probes.read_all(lost.places[0]).await.context("with only the rebuilt centre")?;
        self.reconnect(survivor).await?;
        (self.say)(&format!(
            "\nAll objects were read: {survived} from the surviving centre, {rebuilt} from the rebuilt one."
        ));
        Ok(())
    }

    async fn cut_off(&mut self, site: &Site) -> anyhow::Result<()> {
        self.world.part(&site.places);
        let since = self.shared.now();
        self.measure_outage(&format!("{} cut off", site.region), since, site).await?;
        let is_silent = site.places.iter().all(|place| self.shared.served(*place) <= since);
        ensure!(is_silent, "{} acknowledged a write while it was cut off", site.region);
        Ok(())
    }

    async fn reconnect(&mut self, site: &Site) -> anyhow::Result<()> {
        let since = self.shared.now();
        self.world.heal();
        self.regain_health(&format!("{} returned", site.region), since, site).await
    }

    /// A long pause is a violation, but does not end the drill.
    async fn measure_outage(&mut self, event: &str, since: Micros, site: &Site) -> anyhow::Result<()> {
        let time = humantime::format_rfc3339_millis(std::time::SystemTime::now());
        self.probes.wake();
        tokio::time::sleep(OUTAGE).await;
        let pauses = self.report(event, since, &site.places);
        let too_long = pauses.iter().filter(|pause| pause.length.is_none_or(|length| length > PAUSE_MAX_US));
        let too_long: Vec<&str> = too_long.map(|pause| pause.description.as_str()).collect();
        if !too_long.is_empty() {
            let (limit, list) = (seconds(PAUSE_MAX_US), too_long.join("\n"));
            self.shared.violated(format!("{event} at {time}: requests did not resume within {limit} s:\n{list}"));
        }
        self.world.check_alive().with_context(|| event.to_owned())
    }

    async fn regain_health(&mut self, event: &str, since: Micros, site: &Site) -> anyhow::Result<()> {
        all_serve(self.world, &self.shared, self.shared.now()).await.with_context(|| event.to_owned())?;
        self.probes.settle().await.with_context(|| event.to_owned())?;
        guide::await_health(self.world, site.places[0]).await.with_context(|| event.to_owned())?;
        let took = seconds(self.shared.now() - since);
        self.report(&format!("{event}, healthy after {took:.0} s"), since, &site.places);
        Ok(())
    }

    /// Prints a row of the table.
    fn report(&mut self, event: &str, since: Micros, lost: &[usize]) -> Vec<probes::Pause> {
        let pauses = self.probes.pauses(since, lost);
        let cell = |length: Option<Micros>| length.map_or("-".to_owned(), |length| format!("{:.2}", seconds(length)));
        let cells: Vec<String> = pauses.iter().map(|pause| cell(pause.length)).collect();
        (self.say)(&format!("| {event} | {} |", cells.join(" | ")));
        pauses
    }
}
