//! Fits the process to its memory budget and its limit on open files, and starts its threads.

use std::num::NonZero;
use std::path::Path;

use anyhow::Context as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};

use crate::cli::Command;
use crate::settings::{Environment, host, memory_budget};

/// The allocator keeps freed memory for each thread, so there is at most one worker for this much of the budget.
const WORKER_LEN: u64 = 32 << 20;
/// The same for the threads of blocking calls.
const BLOCKING_THREAD_LEN: u64 = 8 << 20;
const BLOCKING_THREADS_MIN: usize = 64;
const BLOCKING_THREADS_MAX: usize = 512;
/// The smallest budget with which a node uses transparent huge pages.
const HUGE_PAGES_BUDGET_LEN_MIN: u64 = 4 << 30;

/// May replace the process, so it must run before anything that has an effect.
pub(crate) fn start(command: &Command, environment: &Environment) -> anyhow::Result<Runtime> {
    let budget_len = budget_len(command, environment).unwrap_or(u64::MAX);
    // Gateways are scaled by their memory use.
    if budget_len < HUGE_PAGES_BUDGET_LEN_MIN || matches!(command, Command::Gateway(_)) {
        restart_without_huge_pages();
    }
    raise_open_files();
    let threads = |len: u64| usize::try_from(budget_len / len).unwrap_or(usize::MAX);
    let given = std::env::var("TOKIO_WORKER_THREADS").ok().and_then(|count| count.parse::<NonZero<usize>>().ok());
    let cores = given.or_else(|| std::thread::available_parallelism().ok()).map_or(1, NonZero::get);
    let blocking = threads(BLOCKING_THREAD_LEN).min(files::Descriptors::of_process().threads);
    Builder::new_multi_thread()
        .worker_threads(threads(WORKER_LEN).clamp(1, cores))
        .max_blocking_threads(blocking.clamp(BLOCKING_THREADS_MIN, BLOCKING_THREADS_MAX))
        .enable_all()
        .build()
        .context("the process cannot start its threads; raise the limit on processes (ulimit -u)")
}

fn budget_len(command: &Command, environment: &Environment) -> Option<u64> {
    match command {
        Command::Serve(args) => {
            let file = args.config.as_deref().or_else(|| environment.get("ENTANGLE_CONFIG").map(Path::new));
            // A pipe can be read only once, and the command needs it.
            memory_budget(args.layer(), environment, file.filter(|file| file.is_file()))
        }
        Command::Up(args) => {
            let file = args.config.as_deref().or_else(|| host::any_file(environment));
            // A token in a file may be the only thing that names the member.
            memory_budget(args.layer(), environment, file.filter(|file| file.is_file()))
                .or_else(|| memory_budget(args.layer(), environment, None))
        }
        Command::Gateway(args) => memory_budget(args.layer(), environment, None),
        _ => None,
    }
}

/// With transparent huge pages every thread keeps several megabytes, and freed buffers stay resident. The allocator reads
/// this setting before `main` runs, so the process must start again.
fn restart_without_huge_pages() {
    use std::os::unix::process::CommandExt as _;
    const SETTING: &str = "MIMALLOC_ALLOW_THP";
    let mut arguments = std::env::args_os();
    if cfg!(target_os = "linux")
        && std::env::var_os(SETTING).is_none()
        && let (Ok(program), Some(name)) = (std::env::current_exe(), arguments.next())
    {
        // Returns only if it fails, and the process then runs as it is.
        let _ = std::process::Command::new(program).arg0(name).args(arguments).env(SETTING, "0").exec();
    }
}

/// The usual soft limit of 1,024 is soon reached. If this fails, the ports take fewer connections and log a warning.
fn raise_open_files() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}
