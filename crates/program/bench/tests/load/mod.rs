//! Load on a server whose manners are known: the report has to show them.

mod server;

use std::collections::BTreeSet;
use std::time::Duration;

use bench::load::{Api, Extent, LoadError, Moment, Options, Place, Report, check, run};
use bench::s3::Target;
use parking_lot::Mutex;
use serde_json::Value;

use server::{Manner, Server};

fn options(target: Target, mix: &str) -> Options {
    let mix: bench::load::Mix = mix.parse().expect("a mix");
    Options {
        api: Api::S3,
        places: vec![Place { region: "here".to_owned(), target }],
        bucket: "load".to_owned(),
        pick: mix.usual_pick(),
        mix,
        objects: 50,
        apart: false,
        size: 100..=100,
        request_ids: false,
        random_keys: false,
        range_len: None,
        clients: 4,
        rate: None,
        extent: Extent::Time(Duration::from_secs(2)),
        warm_up: Duration::ZERO,
        timeout: Duration::from_secs(20),
        threads: 1,
        log: false,
        run: 1,
    }
}

/// One load at a time: they measure, and share the machine.
fn try_measure(options: Options) -> Result<Report, LoadError> {
    measure_and_tell(options, &mut |_| {})
}

fn measure_and_tell(options: Options, tell: &mut dyn FnMut(&Moment)) -> Result<Report, LoadError> {
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock();
    run(options, tell)
}

fn measure(options: Options) -> Report {
    try_measure(options).expect("some requests succeed")
}

/// A server halts for one second in four. A quarter of the requests of an open loop was due then, and waited half a second in the mean. In
/// a closed loop it is one long request for each client.
#[test]
#[ignore = "bounds wall time; .ci/long runs it"]
fn an_open_loop_shows_a_halt_and_a_closed_one_does_not() {
    let halt = Some((Duration::from_millis(1_500), Duration::from_secs(1)));
    let extent = Extent::Time(Duration::from_secs(4));
    let (_, target) = Server::start(Manner { halt, ..Manner::default() });
    let open = measure(Options { rate: Some(400.0), extent, ..options(target, "put") });
    let latency = &open.total.latency;
    assert!((1_400..=1_800).contains(&latency.requests), "{latency:?}");
    assert!(latency.p99_us > 850_000 && latency.p90_us > 450_000 && latency.p50_us < 250_000, "{latency:?}");
    assert!(open.generator.late_p99_us.is_some());

    let (_, target) = Server::start(Manner { halt, ..Manner::default() });
    let closed = measure(Options { extent, ..options(target, "put") });
    let latency = &closed.total.latency;
    assert!(latency.requests > 1_000, "{latency:?}");
    assert!(latency.max_us > 900_000 && latency.p99_us < 250_000, "{latency:?}");
    assert_eq!(closed.generator.late_p99_us, None);
    assert!(closed.generator.cpu_us_per_request > 0.0 && closed.generator.cores > 0.0, "{:?}", closed.generator);
}

/// Two clients that take 20 ms for a request make 100 in a second. What was due is sent later, and says since when it has waited.
#[test]
fn a_rate_that_is_not_reached_shows_in_the_latencies() {
    let (_, target) = Server::start(Manner { delay: Duration::from_millis(20), ..Manner::default() });
    let report = measure(Options { rate: Some(200.0), clients: 2, ..options(target, "put") });
    assert!(report.total.per_second < 120.0, "{:?}", report.total);
    assert!(report.total.latency.requests > 300, "all that were due are counted: {:?}", report.total);
    assert!(report.total.latency.p50_us > 400_000, "{:?}", report.total);
}

#[test]
#[ignore = "bounds wall time; .ci/long runs it"]
fn a_low_rate_does_not_prolong_the_load() {
    let (_, target) = Server::start(Manner::default());
    // The next one would be due after ten seconds at least.
    let report = measure(Options { rate: Some(0.05), clients: 1, ..options(target, "put") });
    assert_eq!(report.total.latency.requests, 1);
    let end = report.moments.last().expect("the end is one").at;
    assert!(end < 8.0, "{end} s");
}

/// The one client is busy from the warm-up until after the end.
#[test]
fn a_time_that_is_too_short_is_no_failure_of_the_server() {
    let (_, target) = Server::start(Manner { delay: Duration::from_secs(2), ..Manner::default() });
    let (warm_up, extent) = (Duration::from_millis(500), Extent::Time(Duration::from_millis(200)));
    let short = try_measure(Options { warm_up, extent, clients: 1, ..options(target, "put") });
    assert!(matches!(short, Err(LoadError::Short)), "{short:?}");
}

#[test]
fn errors_are_counted_and_named() {
    let manner = Manner { refuses: Some(5), hangs_up: Some(7), halves: Some(11), ..Manner::default() };
    let (_, target) = Server::start(manner);
    let extent = Extent::Requests(1_000);
    // What is refused for a moment while the objects are written is written again.
    let read = measure(Options { extent, ..options(target, "get") });
    assert!(read.total.errors["503 SlowDown"] > 100, "{:?}", read.total.errors);

    let (_, target) = Server::start(manner);
    let report = measure(Options { extent, ..options(target, "put") });
    let errors = &report.total.errors;
    assert!(errors["503 SlowDown"].abs_diff(1_000 / 5 - 1_000 / 35) <= 20, "{errors:?}");
    let silent: u64 = errors.iter().filter(|(name, _)| name.starts_with("no answer: ")).map(|(_, count)| count).sum();
    assert!(silent.abs_diff(1_000 / 7) <= 20, "{errors:?}");
    assert_eq!(report.total.latency.requests + errors.values().sum::<u64>(), 1_000);

    let (_, target) = Server::start(Manner { halves: Some(10), ..Manner::default() });
    let report = measure(Options { extent, ..options(target, "get") });
    assert_eq!(report.total.errors.keys().collect::<Vec<_>>(), ["wrong answer: an object of another length"]);

    let (_, target) = Server::start(Manner { refuses: Some(1), ..Manner::default() });
    let timeout = Duration::from_secs(1);
    let refused = try_measure(Options { extent, timeout, ..options(target.clone(), "get") });
    assert!(matches!(&refused, Err(LoadError::Prepare(said)) if said == "503 SlowDown"), "{refused:?}");
    let Err(LoadError::Nothing(errors)) = try_measure(Options { extent, ..options(target, "put") }) else {
        panic!("nothing succeeds")
    };
    assert_eq!(errors["503 SlowDown"], 1_000);
}

#[test]
fn what_is_never_answered_is_given_up() {
    let (_, target) = Server::start(Manner { forgets: Some(40), ..Manner::default() });
    let timeout = Duration::from_secs(1);
    let report = measure(Options { extent: Extent::Requests(200), timeout, ..options(target, "put") });
    // On a loaded machine other requests may time out too.
    let timed_out = report.total.errors["no answer: for 1s"];
    assert!(timed_out >= 5 && timed_out + report.total.latency.requests == 200, "{:?}", report.total);
}

/// The server counts by what it has.
#[test]
fn ycsb_asks_what_it_claims() {
    for (mix, reads, updates, creations) in
        [("ycsb-a", 50, 50, 0), ("ycsb-b", 95, 5, 0), ("ycsb-c", 100, 0, 0), ("ycsb-d", 95, 0, 5)]
    {
        let (server, target) = Server::start(Manner::default());
        let report = measure(Options { extent: Extent::Requests(4_000), threads: 2, ..options(target, mix) });
        assert!(report.total.errors.is_empty(), "{mix}: {:?}", report.total.errors);
        let asked = server.asked();
        // Fifty objects were written first.
        let created = asked.creations - 50;
        assert_eq!(asked.reads + asked.updates + created, 4_000, "{mix}: {asked:?}");
        for (seen, claimed) in [(asked.reads, reads), (asked.updates, updates), (created, creations)] {
            // Four standard deviations of a half are 126 in 4,000.
            assert!(seen.abs_diff(claimed * 40) <= if claimed == 0 { 0 } else { 130 }, "{mix}: {asked:?}");
        }
    }
}

#[test]
fn each_write_has_a_new_request_id_if_asked_for() {
    let extent = Extent::Requests(200);
    let (server, target) = Server::start(Manner::default());
    measure(Options { extent, ..options(target, "ycsb-a") });
    assert!(server.request_ids().is_empty());

    let (server, target) = Server::start(Manner::default());
    // Both loads have the same run number, so they write the same keys.
    for _ in 0..2 {
        measure(Options { extent, request_ids: true, threads: 2, ..options(target.clone(), "ycsb-a") });
    }
    let (asked, sent) = (server.asked(), server.request_ids());
    assert!(asked.reads > 0 && asked.updates > 0, "{asked:?}");
    for (method, id) in &sent {
        assert_eq!(method.as_str(), "PUT");
        assert_eq!(id.split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12], "{id}");
    }
    let distinct: BTreeSet<_> = sent.iter().map(|(_, id)| id).collect();
    assert_eq!(distinct.len() as u64, asked.creations + asked.updates);
}

#[test]
fn random_keys_are_distinct_scattered_and_found_again() {
    let (server, target) = Server::start(Manner::default());
    let extent = Extent::Requests(1_000);
    let report = measure(Options { extent, random_keys: true, ..options(target, "mixed") });
    assert!(report.total.errors.is_empty(), "{:?}", report.total.errors);
    let (asked, names) = (server.asked(), server.names());
    assert!(asked.reads > 0 && asked.updates == 0, "{asked:?}");
    let first_digits: BTreeSet<_> = names.iter().filter_map(|name| name.rsplit('/').next()?.chars().next()).collect();
    assert_eq!(first_digits.len(), 16, "{first_digits:?}");
}

#[test]
fn each_region_has_its_figures_and_its_objects() {
    let (near, near_target) = Server::start(Manner::default());
    let (far, far_target) = Server::start(Manner { delay: Duration::from_millis(30), ..Manner::default() });
    let mut options = options(near_target, "get=1,update=1,list=1");
    options.places.push(Place { region: "far".to_owned(), target: far_target });
    let options = Options { apart: true, threads: 2, clients: 5, ..options };
    let mut moments = 0;
    let report = measure_and_tell(options.clone(), &mut |_| moments += 1).expect("both answer");
    assert!(report.total.errors.is_empty(), "{:?}", report.total.errors);
    // The shortest ones: what else the machine does makes none shorter.
    let [far_min, here_min] = ["far", "here"].map(|region| report.regions[region].latency.min_us);
    assert!(far_min >= 30_000 && here_min < far_min, "{far_min} and {here_min} µs");
    assert!(report.total.by_op.keys().eq(["get", "list", "update"].iter()));
    assert!(near.names().iter().all(|name| name.starts_with("1/here/")));
    assert!(far.names().iter().all(|name| name.starts_with("1/far/")) && far.names().len() == 50);
    assert!(moments >= 1 && report.moments.len() > moments, "there is news while it runs");

    // Three clients here, two there, and yet the same rate.
    let report = measure(Options { rate: Some(60.0), ..options });
    let [far, here] = ["far", "here"].map(|region| report.regions[region].latency.requests);
    // Each gap is random: the standard deviation of either number is 2.2. By clients they would be 48 and 72.
    assert!(far.abs_diff(here) <= 16 && (far + here).abs_diff(120) <= 16, "{far} and {here}");
}

#[test]
fn a_history_is_checked() {
    let stale = Manner { stale: Some(20), ..Manner::default() };
    // Half an object says nothing of what stands there.
    let halves = Manner { halves: Some(20), ..Manner::default() };
    for (manner, is_right) in [(Manner::default(), true), (stale, false), (halves, true)] {
        let (_, target) = Server::start(manner);
        let options = Options { extent: Extent::Requests(2_000), log: true, ..options(target, "ycsb-a") };
        let report = measure(options);
        assert!(report.has_whole_log && report.log.len() == 2_000);
        let violations = check(&report.log);
        assert_eq!(violations.is_empty(), is_right, "{manner:?}: {violations:?}");
    }
}

/// Two nodes of one region: it has one set of objects, whoever is asked for them.
#[test]
fn places_of_the_same_name_are_one_region() {
    let (server, target) = Server::start(Manner::default());
    let mut options = options(target, "ycsb-a");
    options.places.push(options.places[0].clone());
    let options = Options { extent: Extent::Requests(2_000), log: true, apart: true, ..options };
    let report = measure(options);
    assert_eq!((report.regions.len(), server.names().len()), (1, 50));
    assert_eq!(report.log.iter().map(|seen| seen.place).collect::<BTreeSet<_>>().len(), 2);
    assert_eq!(check(&report.log), [""; 0]);
}

/// docs/tuning.md has a row for each field of the report, and none for what is not there.
#[test]
fn the_report_is_documented() {
    let (_, target) = Server::start(Manner::default());
    let report = measure(Options { extent: Extent::Requests(100), ..options(target, "mixed") });
    let Value::Object(report) = serde_json::to_value(report).expect("JSON") else { panic!("an object") };
    let names = |value: &Value| value.as_object().expect("an object").keys().cloned().collect::<BTreeSet<_>>();
    let mut fields: BTreeSet<String> = report.keys().cloned().collect();
    fields.extend(names(&report["moments"][0]).iter().map(|name| format!("moments[].{name}")));
    fields.extend(names(&report["generator"]).iter().map(|name| format!("generator.{name}")));
    // Parts have the fields of the whole.
    assert!(names(&report["regions"]["here"]).is_subset(&fields));
    assert!(names(&report["by_op"]["put"]).is_subset(&fields));

    let text = include_str!("../../../../../docs/tuning.md");
    let (_, section) = text.split_once("### JSON report").expect("a section on the report");
    let section = section.split("\n## ").next().expect("text");
    let rows = section.lines().filter_map(|line| line.strip_prefix("| `")?.split_once(" |"));
    let named = rows.flat_map(|(names, _)| names.split(", ").map(|name| name.trim_matches('`').to_owned()));
    assert_eq!(named.collect::<BTreeSet<_>>(), fields);
}
