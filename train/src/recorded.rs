//! Traces of real applications, from the files that `record.sh` writes. `record_jobs.py` has what each site does.

use std::collections::BTreeMap;

use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::clients::{Client, Job, Recorded};
use crate::trace::{HELD_OUT_REGIONS, Kind, ROUNDS, Request, TRAINING_REGIONS, Trace};

const MS: u64 = 1_000_000;
const SECOND: u64 = 1000 * MS;
/// The length of a recording.
const RECORDED_ROUNDS: usize = 360;

#[derive(Clone, Copy)]
pub struct Application {
    pub name: &'static str,
    recording: &'static str,
    regions: &'static str,
}

macro_rules! applications {
    ($regions:expr, $($name:literal),*) => {
        [$(Application { name: $name, recording: include_str!(concat!("../recorded/", $name, ".csv")), regions: $regions }),*]
    };
}

impl Application {
    pub const TRAINING: [Self; 3] = applications!(TRAINING_REGIONS, "restic", "rclone", "delta");
    /// No policy may be tuned on these: `README.md` has the rules.
    pub const HELD_OUT: [Self; 5] = applications!(HELD_OUT_REGIONS, "s5cmd", "slatedb", "iceberg", "duckdb", "s3fs");

    /// The jobs that lie within a random stretch of the recording, with its sites at random members.
    pub fn trace(self, seed: u64) -> Trace {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(self.name.bytes().fold(0, |stream, byte| stream << 8 | u64::from(byte)));
        let mut trace = Trace::idle(self.regions, seed, random);
        let mut members: Vec<usize> = (0..trace.members).collect();
        members.shuffle(random);
        let from_ms = random.random_range(0..(RECORDED_ROUNDS - ROUNDS) as u64 * 1000);
        let mut jobs = self.jobs(from_ms, &members);
        jobs.retain(|_, requests| requests.iter().all(|recorded| recorded.end_ns < ROUNDS as u64 * SECOND));
        for ((client, start_ns), mut requests) in jobs {
            trace.clients.resize_with(client + 1, Client::default);
            trace.clients[client].jobs.push(Job::new(client, start_ns, &mut requests));
            requests.iter().for_each(|it| trace.rounds[(it.start_ns / SECOND) as usize].requests.push(it.request));
        }
        trace
    }

    /// The requests of the jobs that start at `from_ms` or later, by client and start. Times count from there.
    fn jobs(self, from_ms: u64, members: &[usize]) -> BTreeMap<(usize, u64), Vec<Recorded>> {
        let mut jobs = BTreeMap::<_, Vec<Recorded>>::new();
        for line in self.recording.lines().skip(1) {
            let cells: Vec<&'static str> = line.split(',').collect();
            let [client, site, job_ms, start_ms, end_ms, key] =
                [0, 1, 2, 3, 4, 7].map(|column| cells[column].parse::<u64>().expect("a number"));
            if job_ms < from_ms {
                continue;
            }
            let [job_ns, start_ns, end_ns] = [job_ms, start_ms, end_ms].map(|ms| (ms - from_ms) * MS);
            let kind = match cells[5] {
                "read" => Kind::Read,
                "list" => Kind::List,
                "write" => Kind::Write,
                other => panic!("{other} is no kind of request"),
            };
            let (offset_ns, member) = ((start_ns % SECOND) as u32, members[site as usize]);
            let request = Request { offset_ns, member, kind, directory: cells[6], key: key as u32, origin: None };
            jobs.entry((client as usize, job_ns)).or_default().push(Recorded { request, start_ns, end_ns });
        }
        jobs
    }
}

#[cfg(test)]
mod tests {
    use types::command::AutopilotMode;

    use super::*;
    use crate::cluster;
    use crate::fluid::Control;

    fn requests(application: Application, seed: u64) -> Vec<Request> {
        application.trace(seed).rounds.into_iter().flat_map(|round| round.requests).collect()
    }

    #[test]
    fn a_trace_has_requests_from_several_sites_and_depends_only_on_its_seed() {
        for application in Application::TRAINING.into_iter().chain(Application::HELD_OUT) {
            let (name, found) = (application.name, requests(application, 0));
            assert!(found.len() > 300 && found.iter().any(|request| request.member != found[0].member), "{name}");
            assert!(found == requests(application, 0) && found != requests(application, 2), "{name}");
        }
    }

    #[test]
    fn two_held_out_applications_mostly_write() {
        let mostly_writes = |application: &Application| {
            let found = requests(*application, 0);
            5 * found.iter().filter(|request| request.kind == Kind::Write).count() > 3 * found.len()
        };
        assert!(Application::HELD_OUT.into_iter().filter(mostly_writes).count() >= 2);
    }

    #[test]
    fn a_delta_table_is_listed_by_its_log_and_its_jobs_wait_for_the_cluster() {
        let delta = Application::TRAINING[2];
        let listings: Vec<_> = requests(delta, 0).into_iter().filter(|request| request.kind == Kind::List).collect();
        assert!(!listings.is_empty() && listings.iter().all(|listing| listing.name() == "events/_delta_log/"));
        let outcome = cluster::run(&delta.trace(0), Control::Pilot(AutopilotMode::Off));
        assert!(outcome.job_ms.unwrap() > 5.0 * outcome.mean_ms, "{outcome:?}");
    }
}
