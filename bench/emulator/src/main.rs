//! `wan`: a wide-area network on one machine.
//!
//! Each region is a network namespace with one TUN device. The emulator moves
//! packets between the devices with the delay, jitter, loss and bandwidth of
//! the link between the regions, and takes orders while it runs.

mod check;
mod control;
mod engine;
mod line;
mod link;
mod matrix;
mod netns;
mod orders;
mod tun;
mod uplink;

use std::fs;
use std::io;
use std::os::fd::{FromRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand};
use serde::{Deserialize, Serialize};

use control::Request;
use link::{JitterDist, Params};
use orders::Ctl;

#[derive(Parser)]
#[command(version, about = "Emulates a wide-area network between namespaces of this machine")]
struct Cli {
    /// Name of the emulated network; several can run side by side.
    #[arg(long, global = true, env = "WAN_NAME", default_value = "wan")]
    name: String,
    /// Where the state file and the control socket are kept.
    #[arg(long, global = true, env = "WAN_STATE_DIR", default_value = "/run/wan")]
    state_dir: PathBuf,
    #[command(subcommand)]
    cmd: Cmd,
}

#[derive(Subcommand)]
enum Cmd {
    /// Make the namespaces and run the emulator until Ctrl-C or `wan down`.
    Up(Box<Up>),
    /// Run a command inside a region.
    Exec {
        region: String,
        #[arg(last = true, required = true)]
        cmd: Vec<String>,
    },
    /// Print each region's address and name.
    Hosts,
    /// Change links while the emulator runs.
    #[command(subcommand)]
    Ctl(Ctl),
    /// Print state and counters of all links as CSV.
    Show {
        /// Print JSON instead.
        #[arg(long)]
        json: bool,
    },
    /// Run timed `ctl` commands from a file of lines `SECONDS COMMAND ...`.
    Play { file: PathBuf },
    /// Measure every pair of regions and compare with what is expected.
    Check {
        /// Probes for each pair.
        #[arg(long, default_value_t = 50)]
        count: u32,
        /// Time between probes.
        #[arg(long, default_value_t = 10.0)]
        interval_ms: f64,
        /// Fail when a median is further than this from what is expected.
        #[arg(long)]
        max_error_ms: Option<f64>,
    },
    /// Stop the emulator and remove the namespaces.
    Down {
        /// Also end the processes that still run inside the namespaces.
        #[arg(long)]
        kill: bool,
    },
}

#[derive(Args, Serialize, Deserialize)]
struct Up {
    /// Round-trip times in milliseconds, as a CSV matrix.
    #[arg(long)]
    matrix: PathBuf,
    /// Regions of the matrix to use; all when absent.
    #[arg(long, value_delimiter = ',')]
    regions: Vec<String>,
    /// First two bytes of the addresses; region number i gets NET.i.1.
    #[arg(long, default_value = "10.77")]
    net: String,
    /// Standard deviation of each delay, as a percentage of the delay.
    #[arg(long, default_value_t = 0.0)]
    jitter_pct: f64,
    #[arg(long, value_enum, default_value = "lognormal")]
    jitter_dist: JitterDist,
    /// Time over which jitter stays alike; 0 draws each packet on its own.
    #[arg(long, default_value_t = 20.0)]
    jitter_corr_ms: f64,
    /// Let jitter reorder packets.
    #[arg(long)]
    reorder: bool,
    /// Percentage of packets dropped on every link.
    #[arg(long, default_value_t = 0.0)]
    loss: f64,
    /// Bandwidth of every directed link in Mbit/s; 0 is no cap.
    #[arg(long, default_value_t = 0.0)]
    mbit: f64,
    /// Bandwidth in Mbit/s that all packets leaving a region share; 0 is no cap.
    #[arg(long, default_value_t = 0.0)]
    uplink_mbit: f64,
    /// Longest queue before a bandwidth cap.
    #[arg(long, default_value_t = 50.0)]
    queue_ms: f64,
    #[arg(long, default_value_t = 1500)]
    mtu: u32,
    /// Carry large segments whole: far more throughput for less work, but
    /// loss then drops whole segments and pacing is coarser.
    #[arg(long)]
    offload: bool,
    /// Packets that may wait in a device for the emulator.
    #[arg(long, default_value_t = 10_000)]
    txqueue: u32,
    /// Most bytes under way in all links together.
    #[arg(long, default_value_t = 1024)]
    max_in_flight_mib: usize,
    /// Poll rather than sleep for the last microseconds of each delay.
    #[arg(long, default_value_t = 0)]
    spin_us: u64,
    /// Real-time priority (SCHED_FIFO) of the emulator thread, so that other
    /// load on the machine does not add to the delays; 0 is none.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(i32).range(0..=99))]
    fifo: i32,
    /// Niceness of the emulator thread where it has no real-time priority.
    #[arg(long, default_value_t = -20, allow_hyphen_values = true)]
    nice: i32,
    /// Seed of loss and jitter.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Network setting inside each namespace, as key=value.
    #[arg(long = "sysctl", value_parser = key_value)]
    sysctls: Vec<(String, String)>,
    /// Return once the network is up and leave the emulator running.
    #[arg(long)]
    daemon: bool,
}

fn key_value(s: &str) -> Result<(String, String), String> {
    match s.split_once('=') {
        Some((k, v)) if k.starts_with("net.") && !k.contains('/') => Ok((k.into(), v.into())),
        Some(_) => Err("only net.* settings belong to a namespace".into()),
        None => Err("want key=value".into()),
    }
}

/// What other commands need to know about a running network.
#[derive(Serialize, Deserialize)]
struct State {
    pid: u32,
    regions: Vec<Region>,
}

#[derive(Serialize, Deserialize, Clone)]
pub struct Region {
    pub name: String,
    pub ns: String,
    pub addr: String,
}

struct Paths {
    state: PathBuf,
    socket: PathBuf,
    log: PathBuf,
}

impl Paths {
    fn new(cli: &Cli) -> Result<Self> {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        if cli.name.is_empty() || cli.name.len() > 32 || !cli.name.chars().all(plain) {
            bail!("bad network name {:?}", cli.name);
        }
        let at = |ext: &str| cli.state_dir.join(format!("{}.{ext}", cli.name));
        Ok(Self { state: at("json"), socket: at("sock"), log: at("log") })
    }

    fn refuse_if_up(&self) -> Result<()> {
        if self.state.exists() {
            bail!("this network is up already, or was left behind: run `wan down` first");
        }
        Ok(())
    }

    fn load(&self) -> Result<State> {
        let text = fs::read_to_string(&self.state)
            .with_context(|| format!("no network is up ({} is missing)", self.state.display()))?;
        Ok(serde_json::from_str(&text)?)
    }
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("wan: {e:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let cli = Cli::parse();
    let paths = Paths::new(&cli)?;
    if !matches!(cli.cmd, Cmd::Up(_)) {
        // End quietly when the reader of a pipe goes away.
        // SAFETY: restoring a default signal action has no preconditions.
        unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
    }
    match cli.cmd {
        Cmd::Up(up) if up.daemon => up_daemon(&paths),
        Cmd::Up(up) => up_here(&cli.name, &paths, *up),
        Cmd::Exec { region, cmd } => {
            let state = paths.load()?;
            let r = find(&state, &region)?;
            let env = [("WAN_REGION", r.name.clone()), ("WAN_ADDR", r.addr.clone())];
            netns::exec(&r.ns, &env, &cmd)
        }
        Cmd::Hosts => {
            for r in paths.load()?.regions {
                println!("{} {}", r.addr, r.name);
            }
            Ok(())
        }
        Cmd::Ctl(c) => {
            println!("{}", control::call(&paths.socket, &c.request())?.message);
            Ok(())
        }
        Cmd::Show { json } => show(&paths, json),
        Cmd::Play { file } => orders::play(&paths.socket, &file),
        Cmd::Check { count, interval_ms, max_error_ms } => {
            let state = paths.load()?;
            let links = control::call(&paths.socket, &Request::Show)?.links;
            check::run(&state.regions, &links, count, interval_ms, max_error_ms)
        }
        Cmd::Down { kill } => down(&paths, kill),
    }
}

fn find<'a>(state: &'a State, region: &str) -> Result<&'a Region> {
    match state.regions.iter().find(|r| r.name == region) {
        Some(r) => Ok(r),
        None => {
            let names: Vec<_> = state.regions.iter().map(|r| r.name.as_str()).collect();
            bail!("no region {region}; there are: {}", names.join(", "))
        }
    }
}

/// Starts this program again in the background and waits until it answers.
fn up_daemon(paths: &Paths) -> Result<()> {
    paths.refuse_if_up()?;
    fs::create_dir_all(paths.log.parent().expect("the log has a folder"))?;
    let log = fs::File::create(&paths.log)?;
    let args = std::env::args_os().skip(1).filter(|a| a != "--daemon");
    let mut cmd = Command::new(std::env::current_exe()?);
    cmd.args(args).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    // SAFETY: setsid is safe to call between fork and exec.
    unsafe {
        cmd.pre_exec(|| {
            libc::setsid();
            Ok(())
        });
    }
    let mut child = cmd.spawn()?;
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(30) {
        if let Some(status) = child.try_wait()? {
            let text = fs::read_to_string(&paths.log).unwrap_or_default();
            bail!("the emulator stopped ({status}): {}", text.trim());
        }
        let mine = paths.load().is_ok_and(|s| s.pid == child.id());
        if mine && paths.socket.exists() && control::call(&paths.socket, &Request::Show).is_ok() {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    bail!("the emulator did not come up in time; see {}", paths.log.display())
}

/// Removes what `up` made, whichever way it ends.
struct Cleanup<'a> {
    paths: &'a Paths,
    namespaces: Vec<String>,
}

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        fs::remove_file(&self.paths.socket).ok();
        for ns in &self.namespaces {
            if let Err(e) = netns::delete(ns) {
                eprintln!("wan: {e:#}");
            }
        }
        fs::remove_file(&self.paths.state).ok();
    }
}

fn up_here(name: &str, paths: &Paths, up: Up) -> Result<()> {
    let prefix = parse_net(&up.net)?;
    for (what, v, max) in [
        ("jitter-pct", up.jitter_pct, 1000.0),
        ("jitter-corr-ms", up.jitter_corr_ms, 1e6),
        ("loss", up.loss, 100.0),
        ("mbit", up.mbit, 1e6),
        ("uplink-mbit", up.uplink_mbit, 1e6),
        ("queue-ms", up.queue_ms, 1e6),
    ] {
        if !(0.0..=max).contains(&v) {
            bail!("{what} must be between 0 and {max}");
        }
    }
    let mut m = matrix::Matrix::load(&up.matrix)?;
    if !up.regions.is_empty() {
        m = m.select(&up.regions)?;
    }
    if m.regions.len() > 250 {
        bail!("more than 250 regions");
    }
    let regions: Vec<Region> = m
        .regions
        .iter()
        .enumerate()
        .map(|(i, r)| Region { name: r.clone(), ns: format!("{name}-{r}"), addr: format!("{}.{}.1", up.net, i + 1) })
        .collect();
    fs::create_dir_all(paths.state.parent().expect("the state file has a folder"))?;
    paths.refuse_if_up()?;
    if let Some(r) = regions.iter().find(|r| netns::exists(&r.ns)) {
        bail!("a namespace {} exists already", r.ns);
    }

    // Stop signals are waited for by one thread, and blocked in all others.
    let stop = Arc::new(AtomicBool::new(false));
    let wake = Arc::new(event_counter()?);
    wait_for_signals(stop.clone(), wake.clone());

    let mut cleanup = Cleanup { paths, namespaces: vec![] };
    let state = State { pid: std::process::id(), regions: regions.clone() };
    fs::write(&paths.state, serde_json::to_string_pretty(&state)?)?;
    let net = format!("{}.0.0/16", up.net);
    let mut tuns = Vec::new();
    for r in &regions {
        netns::add(&r.ns)?;
        cleanup.namespaces.push(r.ns.clone());
        let t = tun::Tun::create(up.offload)?;
        netns::adopt(&r.ns, &t.name, &r.addr, &net, up.mtu, up.txqueue)?;
        netns::sysctl(&r.ns, &up.sysctls)?;
        tuns.push(t);
    }
    let params = m
        .rtt_ms
        .iter()
        .map(|row| {
            row.iter()
                .map(|rtt| Params {
                    delay_ns: control::ms_to_ns(rtt / 2.0),
                    jitter: up.jitter_pct / 100.0,
                    jitter_dist: up.jitter_dist,
                    jitter_corr_ns: control::ms_to_ns(up.jitter_corr_ms),
                    loss: up.loss / 100.0,
                    rate_bps: control::mbit_to_bps(up.mbit),
                    queue_ns: control::ms_to_ns(up.queue_ms),
                    reorder: up.reorder,
                })
                .collect()
        })
        .collect();
    let options = engine::Options {
        prefix,
        seed: up.seed,
        spin_ns: up.spin_us * 1000,
        max_in_flight: up.max_in_flight_mib << 20,
        uplink: uplink::Uplink::new(control::mbit_to_bps(up.uplink_mbit), control::ms_to_ns(up.queue_ms)),
    };
    let mut engine = engine::Engine::new(m.regions, tuns, params, options);

    fs::remove_file(&paths.socket).ok();
    let listener =
        UnixListener::bind(&paths.socket).with_context(|| format!("cannot listen at {}", paths.socket.display()))?;
    let (calls_tx, calls_rx) = channel();
    let (w, s) = (wake.clone(), stop.clone());
    std::thread::spawn(move || control::serve(listener, calls_tx, w, s));

    prioritise(up.nice, up.fifo);
    for r in &regions {
        println!("{} {}", r.addr, r.name);
    }
    engine.run(&calls_rx, &wake, &stop)
}

fn parse_net(net: &str) -> Result<[u8; 2]> {
    let parts: Vec<&str> = net.split('.').collect();
    match parts[..] {
        [a, b] => Ok([a.parse()?, b.parse()?]),
        _ => bail!("--net is two numbers, such as 10.77"),
    }
}

fn event_counter() -> Result<OwnedFd> {
    // SAFETY: the descriptor is checked and then owned by the return value.
    unsafe {
        let fd = libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK);
        if fd < 0 {
            return Err(io::Error::last_os_error()).context("cannot make an event counter");
        }
        Ok(OwnedFd::from_raw_fd(fd))
    }
}

fn wait_for_signals(stop: Arc<AtomicBool>, wake: Arc<OwnedFd>) {
    // SAFETY: the set is initialised by sigemptyset before it is used.
    let set = unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        for s in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
            libc::sigaddset(&mut set, s);
        }
        libc::pthread_sigmask(libc::SIG_BLOCK, &set, std::ptr::null_mut());
        set
    };
    std::thread::spawn(move || {
        let mut sig = 0;
        // SAFETY: both pointers are valid for the length of the call.
        unsafe { libc::sigwait(&set, &mut sig) };
        stop.store(true, Ordering::Relaxed);
        control::poke(&wake);
    });
}

/// Makes the calling thread prompt: fine timers, high priority.
pub fn prioritise(nice: i32, fifo: i32) {
    // SAFETY: these calls take plain numbers or a valid struct and act on the
    // calling thread alone.
    unsafe {
        libc::prctl(libc::PR_SET_TIMERSLACK, 1, 0, 0, 0);
        if fifo > 0 {
            let mut p: libc::sched_param = std::mem::zeroed();
            p.sched_priority = fifo;
            if libc::sched_setscheduler(0, libc::SCHED_FIFO | libc::SCHED_RESET_ON_FORK, &p) == 0 {
                return;
            }
            eprintln!("wan: no real-time priority: {}", io::Error::last_os_error());
        }
        if libc::setpriority(libc::PRIO_PROCESS, 0, nice) != 0 {
            eprintln!("wan: cannot set niceness: {}", io::Error::last_os_error());
        }
    }
}

fn show(paths: &Paths, json: bool) -> Result<()> {
    let links = control::call(&paths.socket, &Request::Show)?.links;
    if json {
        println!("{}", serde_json::to_string_pretty(&links)?);
        return Ok(());
    }
    println!(
        "from,to,one_way_ms,loss_pct,jitter_pct,mbit,cut,packets,bytes,dropped_cut,dropped_loss,\
         dropped_queue,dropped_write,late_mean_us,late_max_us"
    );
    for l in links {
        let s = &l.stats;
        println!(
            "{},{},{:.3},{},{},{},{},{},{},{},{},{},{},{:.1},{:.1}",
            l.from,
            l.to,
            l.one_way_ms,
            l.loss_pct,
            l.jitter_pct,
            l.mbit,
            l.cut,
            s.packets,
            s.bytes,
            s.dropped_cut,
            s.dropped_loss,
            s.dropped_queue,
            s.dropped_write,
            s.late_sum_ns as f64 / 1e3 / s.packets.max(1) as f64,
            s.late_max_ns as f64 / 1e3,
        );
    }
    Ok(())
}

fn down(paths: &Paths, kill: bool) -> Result<()> {
    let state = paths.load()?;
    for r in state.regions.iter().filter(|r| netns::exists(&r.ns)) {
        for pid in netns::pids(&r.ns)? {
            if kill {
                // SAFETY: a plain signal to a process inside the namespace.
                unsafe { libc::kill(pid, libc::SIGTERM) };
            } else {
                eprintln!("wan: process {pid} still runs in {}", r.name);
            }
        }
    }
    if control::call(&paths.socket, &Request::Stop).is_ok() {
        let start = Instant::now();
        while paths.state.exists() && start.elapsed() < Duration::from_secs(10) {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    // What an emulator that died left behind.
    if paths.state.exists() {
        for r in state.regions.iter().filter(|r| netns::exists(&r.ns)) {
            netns::delete(&r.ns)?;
        }
        fs::remove_file(&paths.socket).ok();
        fs::remove_file(&paths.state)?;
    }
    fs::remove_file(&paths.log).ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn command_line_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn nets() {
        assert_eq!(parse_net("10.77").unwrap(), [10, 77]);
        assert!(parse_net("10").is_err());
        assert!(parse_net("10.300").is_err());
    }
}
