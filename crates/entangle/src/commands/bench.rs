//! `entangle bench`: load on one or several servers, by the load generator of the `bench` crate.

use std::io::{ErrorKind, Write as _};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bench::load::{self, Api, Extent, Figures, Generator, LoadError, Moment, Options, Place, Quantiles, Seen};
use bench::s3::Target;
use bench::sign::{Identity, Payload};
use client::Client;
use serde_json::{Value, json};

use crate::cli::{BenchApi, BenchArgs, BenchCommand, RemoteArgs};
use crate::console::{Align, Console, Report, Style, bytes, columns, count, counted, table, wrap};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;

/// What the one region is called where none is named.
const HERE: &str = "here";
/// Bytes of the objects that all clients hold in memory to write them: above this it is a slip of the hand.
const BODIES_LEN_MAX: u64 = 64 << 30;

pub(super) async fn run(args: &BenchArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    if let Some(BenchCommand::Race(args)) = &args.command {
        return super::race::run(args, console, environment).await;
    }
    let options = options(args, environment).await?;
    let mut progress = Progress::new(&console);
    let measuring = tokio::task::spawn_blocking(move || {
        load::run(options, &mut |moment: &Moment| progress.say(describe_moment(moment)))
    });
    let measured = measuring.await?.map_err(|error| failure(&error))?;
    if let Some(path) = &args.log {
        write_log(path, &measured.log).map_err(|error| Failure::failed(format!("{}: {error}", path.display())))?;
    }
    if args.check && !measured.has_whole_log {
        return Err(
            Failure::failed("there were too many requests to check them all; measure for fewer --seconds").into()
        );
    }
    let violations = if args.check { Some(load::check(&measured.log)) } else { None };
    let text = describe(&measured, violations.as_deref(), &args.bucket, console);
    let exit = if violations.as_ref().is_none_or(Vec::is_empty) { Exit::Done } else { Exit::Unverified };
    let mut document = json!({ "bucket": args.bucket, "bench": measured });
    if let (Some(violations), Value::Object(document)) = (violations, &mut document) {
        document.insert("violations".to_owned(), violations.into());
    }
    Ok(Report { exit, json: document, text })
}

fn failure(error: &LoadError) -> Failure {
    match error {
        LoadError::Server { source, .. } if source.kind() != ErrorKind::Other => {
            Failure::new(Exit::Unavailable, format!("{error}; check the address, and that the server is running"))
        }
        LoadError::Server { .. } | LoadError::Prepare(_) => {
            Failure::failed(format!("{error}; check the address, the access key and the name of the bucket"))
        }
        LoadError::Start(_) => Failure::failed(format!("{error}; try fewer --clients and --threads")),
        LoadError::Short => Failure::failed(format!("{error}; measure for more --seconds")),
        LoadError::Nothing(_) => Failure::failed(format!("{error}; see the log of the server")),
    }
}

async fn options(args: &BenchArgs, environment: &Environment) -> Result<Options, Failure> {
    let api = match args.api {
        BenchApi::S3 => Api::S3,
        BenchApi::Native => Api::Native,
        BenchApi::Etcd => Api::Etcd,
    };
    if args.request_ids && api == Api::Etcd {
        return Err(Failure::usage("etcd has no request IDs; leave out --request-ids"));
    }
    if args.range.is_some() && api == Api::Etcd {
        return Err(Failure::usage("etcd cannot read a part of a value; leave out --range"));
    }
    if args.range.is_some_and(|len| len == 0 || len > *args.size.start()) {
        return Err(Failure::usage("--range must be at least one byte, and at most the smallest --size"));
    }
    let mut places = Vec::new();
    if args.at.is_empty() {
        places.push(place(HERE, &args.remote, args, environment).await?);
    }
    for (region, url) in &args.at {
        let remote = RemoteArgs { endpoint: Some(url.clone()), ..args.remote.clone() };
        places.push(place(region, &remote, args, environment).await?);
    }
    let clients = args.clients as usize;
    if clients < places.len() {
        return Err(Failure::usage(format!("{} servers need at least as many --clients", places.len())));
    }
    if args.op.writes() && u64::from(args.clients) * *args.size.end() as u64 > BODIES_LEN_MAX {
        return Err(Failure::usage(format!(
            "every client holds its object in memory, together more than {}; choose fewer --clients or a smaller --size",
            bytes(BODIES_LEN_MAX)
        )));
    }
    if args.check && *args.size.start() < size_of::<u64>() {
        return Err(Failure::usage("--check tells objects apart by their first 8 bytes; choose a larger --size"));
    }
    let seconds = |number| Duration::try_from_secs_f64(number).map_err(|error| Failure::usage(error.to_string()));
    // Several generators may start within one second.
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    Ok(Options {
        api,
        places,
        bucket: args.bucket.clone(),
        pick: args.pick.unwrap_or_else(|| args.op.usual_pick()),
        mix: args.op.clone(),
        objects: u64::from(args.objects),
        apart: args.apart,
        size: args.size.clone(),
        request_ids: args.request_ids,
        random_keys: args.random_keys,
        range_len: args.range,
        clients,
        rate: args.rate,
        extent: match args.requests {
            Some(count) => Extent::Requests(count),
            None => Extent::Time(seconds(args.seconds)?),
        },
        warm_up: seconds(args.warm_up)?,
        timeout: seconds(args.timeout)?,
        threads: usize::from(args.threads).min(clients),
        log: args.log.is_some() || args.check,
        run: args.run.unwrap_or(since << 24 | u64::from(std::process::id())),
    })
}

async fn place(
    region: &str,
    remote: &RemoteArgs,
    args: &BenchArgs,
    environment: &Environment,
) -> Result<Place, Failure> {
    let reached = Remote::open(remote, environment)?;
    let endpoint = reached.client.endpoint();
    let payload = if args.signed { Payload::Signed } else { Payload::Unsigned };
    let mut identity = Identity::new("", "");
    let mut tls = None;
    if matches!(args.api, BenchApi::S3 | BenchApi::Native) {
        let connection = reached.connection();
        let (credentials, origin) =
            connection.options.credentials.as_ref().zip(connection.origin.as_deref()).ok_or_else(|| {
                Failure::usage(format!("there is no access key to sign with; {}", connection.missing_key_advice()))
            })?;
        identity = Identity::new(credentials.access_key(), credentials.secret_key());
        identity.region.clone_from(&connection.options.region);
        // The session keys of other stores need not begin with `ASIA`, so the variable counts for any key from `AWS_*`.
        let variable = environment.get("AWS_SESSION_TOKEN").filter(|_| origin.starts_with("AWS_"));
        identity.session = credentials.session_token().or(variable).map(str::to_owned);
        if endpoint.is_https() {
            let ca = connection.options.ca.as_deref();
            tls = Some(client::client_config(ca).map_err(|error| reached.failure(&error))?);
        }
        // Whether the server is there and takes the key, in the words of the other commands; which know no sessions.
        if identity.session.is_none() {
            find_bucket(&reached.client, &args.bucket).await.map_err(|error| reached.failure(&error))?;
        }
    } else if endpoint.is_https() {
        return Err(Failure::usage("etcd is supported over plain HTTP only; name it with http://"));
    }
    Ok(Place { region: region.to_owned(), target: Target { address: endpoint.authority(), tls, identity, payload } })
}

/// Makes it if it is not there. An access key may write into a bucket, and yet not make one.
async fn find_bucket(client: &Client, bucket: &str) -> Result<(), client::Error> {
    if client.has_bucket(bucket).await? {
        return Ok(());
    }
    match client.create_bucket(bucket).await {
        // Somebody else has made it meanwhile.
        Err(client::Error::Refused(refused)) if refused.status == 409 => Ok(()),
        made => made,
    }
}

fn write_log(path: &Path, log: &[Seen]) -> std::io::Result<()> {
    let mut out = std::io::BufWriter::new(std::fs::File::create(path)?);
    writeln!(out, "{}", Seen::HEAD)?;
    for seen in log {
        writeln!(out, "{seen}")?;
    }
    out.flush()
}

fn describe_moment(moment: &Moment) -> String {
    let (p50, p99) = (milliseconds(moment.p50_us), milliseconds(moment.p99_us));
    let failed = if moment.failed > 0 { format!("   {} failed", count(moment.failed)) } else { String::new() };
    format!("{:>4.0} s   {} in the last one   median {p50}   p99 {p99}{failed}", moment.at, count(moment.answered))
}

fn milliseconds(us: u64) -> String {
    format!("{}.{:02} ms", count(us / 1000), us % 1000 / 10)
}

fn describe(measured: &load::Report, violations: Option<&[String]>, bucket: &str, console: Console) -> String {
    let total = &measured.total;
    let way = match measured.rate {
        Some(rate) => format!("{rate} requests a second were due"),
        None => "each sends its next request after the previous response".to_owned(),
    };
    let place = match measured.api {
        Api::S3 | Api::Native => format!("in the bucket {bucket}"),
        Api::Etcd => "there".to_owned(),
    };
    let mut rows = vec![
        ("rate", format!("{:.0}/s, {:.1} MB/s", total.per_second, total.megabytes_per_second)),
        ("clients", format!("{}; {way}", count(measured.clients as u64))),
        ("objects", format!("up to {}; they stay {place}", bytes(measured.size as u64))),
        ("generator", describe_generator(&measured.generator)),
    ];
    rows.extend(
        total.errors.iter().map(|(name, number)| ("FAILED", format!("{} {name}", counted(*number, "time", "times")))),
    );
    rows.extend(violations.into_iter().flatten().map(|violation| ("VIOLATED", violation.clone())));
    let mut ends = String::new();
    if measured.generator.was_limit {
        ends = format!("\n{}\n", wrap(WAS_LIMIT, 100, ""));
    }
    match violations {
        Some([]) => ends.push_str("\nThe history is linearizable.\n"),
        Some(_) => ends.push_str("\nThe history is not linearizable.\n"),
        None => {}
    }
    let title = console.style.bold(&format!("{} for {:.1} s", measured.op, measured.seconds));
    format!("{title}\n\n{}\n{}{ends}", columns(console.style, &rows), latencies(measured, console.style))
}

const WAS_LIMIT: &str = "The load generator was the limit, not the server alone: it was saturated, so latencies are \
                         higher than the server's and the rate is lower than it could be. Try more --threads, fewer \
                         --clients, a lower --rate, or another machine.";

fn describe_generator(generator: &Generator) -> String {
    let Generator { threads, cores, cpu_us_per_request, starved, .. } = generator;
    let mut said = format!(
        "{cores:.2} cores in {}, {cpu_us_per_request:.0} µs a request; waited {:.0} % of the time for a core",
        counted(*threads as u64, "thread", "threads"),
        starved * 100.0
    );
    if let Some(late) = generator.late_p99_us {
        said.push_str(&format!("; 99 % of the requests at most {} late", milliseconds(late)));
    }
    said
}

/// A line for all, for each operation and for each region, where there are several.
fn latencies(measured: &load::Report, style: Style) -> String {
    let total = &measured.total;
    let mut rows = vec![row("all", total.per_second, &total.latency)];
    if total.by_op.len() > 1 {
        rows.extend(total.by_op.iter().map(|(name, share)| row(name, share.per_second, &share.latency)));
    }
    if measured.regions.len() > 1 {
        let of = |(name, figures): (&String, &Figures)| row(name, figures.per_second, &figures.latency);
        rows.extend(measured.regions.iter().map(of));
    }
    table(style, Align::Right, ["", "a second", "median", "p90", "p99", "p99.9", "longest"], rows)
}

fn row(name: &str, per_second: f64, latency: &Quantiles) -> [String; 7] {
    let Quantiles { p50_us, p90_us, p99_us, p999_us, max_us, .. } = *latency;
    let [p50, p90, p99, p999, max] = [p50_us, p90_us, p99_us, p999_us, max_us].map(milliseconds);
    [name.to_owned(), format!("{per_second:.0}"), p50, p90, p99, p999, max]
}
