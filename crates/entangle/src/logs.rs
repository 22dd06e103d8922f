//! Logs: to standard error, for people on a terminal and JSON otherwise.

use std::io::{self, IsTerminal as _, Write};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{Directive, LevelFilter};

use crate::exit::Failure;
use crate::printable::{for_json, for_terminal};
use crate::settings::Sourced;

/// How log lines look.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    /// `Human` on a terminal, else `Json`.
    Auto,
    /// Lines for people.
    Human,
    /// One JSON object a line.
    Json,
}

/// Dependencies that say too much, and the most that is heard of them unless a filter names them: s3s logs every
/// refused request as an error, and signatures at debug; `frontend` logs what matters of that. `lsm_tree::tree` warns at
/// every start that small shards of its cache cannot hold whole filters, but the state's filters are partitioned.
const QUIET: [(&str, LevelFilter); 5] = [
    ("s3s", LevelFilter::OFF),
    ("fjall", LevelFilter::WARN),
    ("lsm_tree", LevelFilter::WARN),
    ("lsm_tree::tree", LevelFilter::ERROR),
    ("openraft", LevelFilter::ERROR),
];

/// What keeps those dependencies quiet beside `filter`: never more than it lets through of everything else.
fn quiet(filter: &str) -> impl Iterator<Item = Directive> {
    // A level without a target is for everything that no other directive names.
    let usual = filter.split(',').filter_map(|directive| directive.trim().parse().ok()).next_back();
    let usual = usual.unwrap_or(LevelFilter::OFF);
    let unnamed = QUIET.into_iter().filter(|(target, _)| !filter.contains(crate_of(target)));
    // These directives are valid; without one, logs would only be longer.
    unnamed.filter_map(move |(target, most)| format!("{target}={}", most.min(usual)).parse().ok())
}

fn crate_of(target: &str) -> &str {
    target.split_once("::").map_or(target, |(name, _)| name)
}

/// Where the modules of `gateway` (release 0.2) and `node` (release 0.3) are now, so that filters keep their meaning.
const MOVED_TARGETS: [(&str, &[&str]); 22] = [
    ("gateway", &["serving", "s3wire", "access", "s3::", "admin", "frontend"]),
    ("gateway::access", &["access"]),
    ("gateway::access_log", &["frontend::access_log"]),
    ("gateway::auth", &["access::auth"]),
    ("gateway::console", &["admin::console"]),
    ("gateway::error", &["s3wire::error"]),
    ("gateway::native", &["admin::native"]),
    ("gateway::proxy", &["gateway::exchange", "frontend::forwarded"]),
    ("gateway::response", &["frontend::response"]),
    ("gateway::s3", &["s3::"]),
    ("gateway::server", &["serving", "frontend::ports", "frontend::witness_port"]),
    ("gateway::sts", &["access::sts"]),
    ("node", &["bodies", "recovery"]),
    ("node::blobs", &["bodies"]),
    ("node::blobs::cache", &["bodies::cache"]),
    ("node::blobs::direct", &["bodies::direct"]),
    ("node::offline", &["recovery"]),
    ("node::offline::salvage", &["recovery::salvage"]),
    ("node::offline::verify", &["recovery::verify"]),
    ("node::offline::verify::shadow", &["recovery::verify::shadow"]),
    ("node::repository", &["node::export"]),
    ("node::repository::export", &["node::export"]),
];

/// The directives that apply the old names in `filter` to those targets. A target that `filter` names keeps its own level.
fn aliases(filter: &str) -> Vec<Directive> {
    let given: Vec<_> = filter.split(',').map(|text| text.split_once('=').unwrap_or((text, "trace"))).collect();
    let level_of = |target: &str| given.iter().rfind(|(name, _)| name.trim() == target).map(|(_, level)| level.trim());
    let mut directives = Vec::new();
    for (old, targets) in MOVED_TARGETS {
        let Some(level) = level_of(old) else { continue };
        let unnamed = targets.iter().filter(|target| level_of(target.trim_end_matches(':')).is_none());
        directives.extend(unnamed.filter_map(|target| format!("{target}={level}").parse::<Directive>().ok()));
    }
    directives
}

/// Standard error, with the control characters of object keys and other names escaped. Each write is one whole event.
struct LogWriter {
    human: bool,
    colour: bool,
}

impl Write for LogWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        let text = if self.human { for_terminal(&text, self.colour) } else { for_json(&text) };
        io::stderr().write_all(text.as_bytes()).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Starts logging, once per process. Panics are logged too, without a backtrace.
pub(crate) fn start(filter: &Sourced, format: Format) -> Result<(), Failure> {
    let parsed = EnvFilter::builder().parse(&filter.text).map_err(|error| {
        let (origin, text) = (&filter.origin, &filter.text);
        Failure::usage(format!(
            "{origin}: {text:?} is not a log filter ({error}); write it as info or info,gateway=debug"
        ))
    })?;
    let parsed = quiet(&filter.text).chain(aliases(&filter.text)).fold(parsed, EnvFilter::add_directive);
    let terminal = io::stderr().is_terminal();
    let human = match format {
        Format::Auto => terminal,
        Format::Human => true,
        Format::Json => false,
    };
    let colour = terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let subscriber = tracing_subscriber::fmt().with_env_filter(parsed).with_writer(move || LogWriter { human, colour });
    let started = if human {
        subscriber.with_ansi(colour).with_target(false).try_init()
    } else {
        subscriber.json().flatten_event(true).try_init()
    };
    started.map_err(|error| Failure::failed(format!("logging could not be started: {error}")))?;
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let message = panic.payload_as_str().unwrap_or("a panic without a message");
        tracing::error!(place, "a thread panicked, which is a bug in Entangle; please report it: {message}");
    }));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_covers_the_code_that_has_moved_out_of_it() {
        let added = |filter: &str| aliases(filter).iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        assert_eq!(
            added("info,gateway=debug"),
            "serving=debug,s3wire=debug,access=debug,s3::=debug,admin=debug,frontend=debug"
        );
        assert_eq!(added("gateway=off,s3=debug,access=warn"), "serving=off,s3wire=off,admin=off,frontend=off");
        assert_eq!(added("warn,gateway::sts"), "access::sts=trace");
        assert_eq!(added("info,mesh=debug"), "");
        assert_eq!(added("info,node=debug"), "bodies=debug,recovery=debug");
        assert_eq!(added("node::repository=off"), "node::export=off");
    }

    #[test]
    fn a_filter_that_lets_nothing_through_hears_nothing_of_dependencies_either() {
        let said = |filter: &str| quiet(filter).map(|directive| directive.to_string()).collect::<Vec<_>>();
        assert_eq!(said("info"), ["s3s=off", "fjall=warn", "lsm_tree=warn", "lsm_tree::tree=error", "openraft=error"]);
        assert_eq!(
            said("error,node=debug"),
            ["s3s=off", "fjall=error", "lsm_tree=error", "lsm_tree::tree=error", "openraft=error"]
        );
        for silent in ["off", "node=debug", " off , node=debug"] {
            assert_eq!(
                said(silent),
                ["s3s=off", "fjall=off", "lsm_tree=off", "lsm_tree::tree=off", "openraft=off"],
                "{silent:?}"
            );
        }
        assert_eq!(said("info,fjall=trace"), ["s3s=off", "lsm_tree=warn", "lsm_tree::tree=error", "openraft=error"]);
        assert_eq!(said("info,lsm_tree=debug"), ["s3s=off", "fjall=warn", "openraft=error"]);
    }
}
