//! Network namespaces, set up through the `ip` command of iproute2.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

/// Name of the device inside each namespace.
pub const DEV: &str = "wan0";

pub fn path(ns: &str) -> PathBuf {
    PathBuf::from("/run/netns").join(ns)
}

pub fn exists(ns: &str) -> bool {
    path(ns).exists()
}

fn ip(args: &[&str]) -> Result<()> {
    let out = Command::new("ip").args(args).output().context("cannot run `ip` (install iproute2)")?;
    if !out.status.success() {
        bail!("ip {}: {}", args.join(" "), String::from_utf8_lossy(&out.stderr).trim());
    }
    Ok(())
}

pub fn add(ns: &str) -> Result<()> {
    ip(&["netns", "add", ns])?;
    ip(&["-n", ns, "link", "set", "lo", "up"])
}

pub fn delete(ns: &str) -> Result<()> {
    ip(&["netns", "delete", ns])
}

/// Moves a TUN device into the namespace and gives it its address and route.
pub fn adopt(ns: &str, dev: &str, addr: &str, net: &str, mtu: u32, txqueue: u32) -> Result<()> {
    let (mtu, txq) = (mtu.to_string(), txqueue.to_string());
    ip(&["link", "set", dev, "netns", ns])?;
    ip(&["-n", ns, "link", "set", dev, "name", DEV])?;
    ip(&["-n", ns, "link", "set", DEV, "mtu", &mtu, "txqueuelen", &txq])?;
    // No link-local IPv6 chatter: the emulator carries IPv4 only.
    ip(&["-n", ns, "link", "set", DEV, "addrgenmode", "none"]).ok();
    ip(&["-n", ns, "addr", "add", &format!("{addr}/32"), "dev", DEV])?;
    ip(&["-n", ns, "link", "set", DEV, "up"])?;
    ip(&["-n", ns, "route", "add", net, "dev", DEV, "src", addr])
}

/// Processes that live in the namespace.
pub fn pids(ns: &str) -> Result<Vec<i32>> {
    let out = Command::new("ip").args(["netns", "pids", ns]).output()?;
    Ok(String::from_utf8_lossy(&out.stdout).split_whitespace().filter_map(|p| p.parse().ok()).collect())
}

/// Moves the calling thread into the namespace.
pub fn enter(ns: &str) -> Result<()> {
    let f = File::open(path(ns)).with_context(|| format!("no namespace {ns}"))?;
    // SAFETY: f is an open namespace descriptor for the length of the call.
    if unsafe { libc::setns(f.as_raw_fd(), libc::CLONE_NEWNET) } < 0 {
        return Err(io::Error::last_os_error()).with_context(|| format!("cannot enter {ns}"));
    }
    Ok(())
}

/// Sets `key=value` network settings inside the namespace.
pub fn sysctl(ns: &str, settings: &[(String, String)]) -> Result<()> {
    if settings.is_empty() {
        return Ok(());
    }
    // The view of /proc/sys/net is that of the reading thread's namespace, and
    // a thread that entered one is not used for anything else.
    std::thread::scope(|s| {
        s.spawn(|| {
            enter(ns)?;
            for (k, v) in settings {
                let file = format!("/proc/sys/{}", k.replace('.', "/"));
                fs::write(&file, v).with_context(|| format!("cannot set {k} to {v} in {ns}"))?;
            }
            Ok(())
        })
        .join()
        .expect("the sysctl thread does not panic")
    })
}

/// Replaces this process by a command that runs inside the namespace.
pub fn exec(ns: &str, env: &[(&str, String)], cmd: &[String]) -> Result<()> {
    enter(ns)?;
    CString::new(cmd[0].as_bytes())?;
    let err = Command::new(&cmd[0]).args(&cmd[1..]).envs(env.iter().map(|(k, v)| (*k, v.as_str()))).exec();
    Err(err).with_context(|| format!("cannot run {}", cmd[0]))
}
