//! The control socket: one JSON request a line, one JSON reply a line.

use std::io::{BufRead, BufReader, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

use crate::engine::{Call, Engine};
use crate::link::{Overlay, Stats};

/// Any region.
pub const ANY: &str = "all";

/// Which way between A and B a change applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "snake_case")]
pub enum Ways {
    #[default]
    Both,
    /// Only packets from A to B.
    OneWay,
}

/// Which of a region's packets an isolation stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    In,
    Out,
    #[default]
    Both,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Request {
    /// Lays extra delay, loss, jitter or a bandwidth cap over links.
    Degrade {
        a: String,
        b: String,
        #[serde(default)]
        ways: Ways,
        #[serde(default)]
        add_ms: f64,
        #[serde(default)]
        loss_pct: Option<f64>,
        #[serde(default)]
        jitter_pct: Option<f64>,
        #[serde(default)]
        mbit: Option<f64>,
    },
    /// Sets the base round-trip time of links.
    SetRtt {
        a: String,
        b: String,
        #[serde(default)]
        ways: Ways,
        rtt_ms: f64,
    },
    /// Drops every packet of links.
    Cut {
        a: String,
        b: String,
        #[serde(default)]
        ways: Ways,
    },
    /// Cuts a region off from all others.
    Isolate {
        region: String,
        #[serde(default)]
        direction: Direction,
    },
    /// Cuts every link between regions of different groups.
    Partition { groups: Vec<Vec<String>> },
    /// Removes cuts and degradations.
    Heal {
        #[serde(default = "any")]
        a: String,
        #[serde(default = "any")]
        b: String,
        #[serde(default)]
        ways: Ways,
    },
    /// State and counters of all links.
    Show,
    /// Stops the emulator.
    Stop,
}

fn any() -> String {
    ANY.to_string()
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LinkView {
    pub from: String,
    pub to: String,
    pub one_way_ms: f64,
    pub loss_pct: f64,
    pub jitter_pct: f64,
    pub mbit: f64,
    pub cut: bool,
    pub stats: Stats,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Reply {
    pub ok: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<LinkView>,
}

impl Reply {
    fn done(changed: usize) -> Self {
        Self { ok: true, message: format!("{changed} links changed"), links: vec![] }
    }
}

/// Carries out a request on the engine's links.
pub fn apply(engine: &mut Engine, req: &Request) -> Reply {
    match try_apply(engine, req) {
        Ok(r) => r,
        Err(e) => Reply { ok: false, message: format!("{e:#}"), links: vec![] },
    }
}

fn try_apply(engine: &mut Engine, req: &Request) -> Result<Reply> {
    let regions = engine.regions.clone();
    let links = engine.links_mut();
    let mut changed = 0;
    match req {
        Request::Degrade { a, b, ways, add_ms, loss_pct, jitter_pct, mbit } => {
            check_range("add-ms", *add_ms, 600_000.0)?;
            check_range("loss", loss_pct.unwrap_or(0.0), 100.0)?;
            check_range("jitter", jitter_pct.unwrap_or(0.0), 1000.0)?;
            check_range("mbit", mbit.unwrap_or(0.0), 1e6)?;
            for (i, j) in pairs(&regions, a, b, *ways)? {
                let o = &mut links[i][j].overlay;
                o.add_ns = ms_to_ns(*add_ms);
                o.loss = loss_pct.map(|p| p / 100.0);
                o.jitter = jitter_pct.map(|p| p / 100.0);
                o.rate_bps = mbit.map(mbit_to_bps);
                changed += 1;
            }
        }
        Request::SetRtt { a, b, ways, rtt_ms } => {
            check_range("rtt", *rtt_ms, 600_000.0)?;
            for (i, j) in pairs(&regions, a, b, *ways)? {
                links[i][j].base.delay_ns = ms_to_ns(*rtt_ms / 2.0);
                changed += 1;
            }
        }
        Request::Cut { a, b, ways } => {
            for (i, j) in pairs(&regions, a, b, *ways)? {
                links[i][j].overlay.cut = true;
                changed += 1;
            }
        }
        Request::Isolate { region, direction } => {
            for r in select(&regions, region)? {
                for other in (0..regions.len()).filter(|&o| o != r) {
                    if *direction != Direction::In {
                        links[r][other].overlay.cut = true;
                        changed += 1;
                    }
                    if *direction != Direction::Out {
                        links[other][r].overlay.cut = true;
                        changed += 1;
                    }
                }
            }
        }
        Request::Partition { groups } => {
            let mut group_of = vec![None; regions.len()];
            for (g, names) in groups.iter().enumerate() {
                for name in names {
                    for r in select(&regions, name)? {
                        if group_of[r].replace(g).is_some() {
                            bail!("region {} is in two groups", regions[r]);
                        }
                    }
                }
            }
            // Regions that no group names form one more group.
            for i in 0..regions.len() {
                for j in 0..regions.len() {
                    if group_of[i] != group_of[j] {
                        links[i][j].overlay.cut = true;
                        changed += 1;
                    }
                }
            }
        }
        Request::Heal { a, b, ways } => {
            for (i, j) in pairs(&regions, a, b, *ways)? {
                links[i][j].overlay = Overlay::default();
                changed += 1;
            }
        }
        Request::Show => {
            let mut views = Vec::new();
            for (i, row) in engine.links().iter().enumerate() {
                for (j, l) in row.iter().enumerate().filter(|(j, _)| *j != i) {
                    views.push(LinkView {
                        from: regions[i].clone(),
                        to: regions[j].clone(),
                        one_way_ms: l.delay_ns() as f64 / 1e6,
                        loss_pct: l.loss() * 100.0,
                        jitter_pct: l.jitter() * 100.0,
                        mbit: l.rate_bps() as f64 / 1e6,
                        cut: l.overlay.cut,
                        stats: l.stats.clone(),
                    });
                }
            }
            return Ok(Reply { ok: true, message: String::new(), links: views });
        }
        Request::Stop => bail!("stop is not for the engine"),
    }
    Ok(Reply::done(changed))
}

fn check_range(what: &str, v: f64, max: f64) -> Result<()> {
    if !(0.0..=max).contains(&v) {
        bail!("{what} must be between 0 and {max}");
    }
    Ok(())
}

pub fn ms_to_ns(ms: f64) -> u64 {
    (ms * 1e6).round() as u64
}

pub fn mbit_to_bps(mbit: f64) -> u64 {
    (mbit * 1e6).round() as u64
}

fn select(regions: &[String], name: &str) -> Result<Vec<usize>> {
    if name == ANY {
        return Ok((0..regions.len()).collect());
    }
    match regions.iter().position(|r| r == name) {
        Some(i) => Ok(vec![i]),
        None => bail!("no region {name}; there are: {}", regions.join(", ")),
    }
}

fn pairs(regions: &[String], a: &str, b: &str, ways: Ways) -> Result<Vec<(usize, usize)>> {
    let (aa, bb) = (select(regions, a)?, select(regions, b)?);
    let mut out = Vec::new();
    for &i in &aa {
        for &j in &bb {
            if i != j {
                out.push((i, j));
                if ways == Ways::Both {
                    out.push((j, i));
                }
            }
        }
    }
    out.sort_unstable();
    out.dedup();
    if out.is_empty() {
        bail!("no link between {a} and {b}");
    }
    Ok(out)
}

/// Wakes the engine through its event counter.
pub fn poke(wake: &OwnedFd) {
    let one = 1u64.to_ne_bytes();
    // SAFETY: wake is an event counter, written 8 bytes at a time.
    unsafe { libc::write(wake.as_raw_fd(), one.as_ptr().cast(), 8) };
}

/// Answers requests on the socket until the process ends.
pub fn serve(listener: UnixListener, calls: Sender<Call>, wake: Arc<OwnedFd>, stop: Arc<AtomicBool>) {
    for conn in listener.incoming().flatten() {
        let (calls, wake, stop) = (calls.clone(), wake.clone(), stop.clone());
        std::thread::spawn(move || {
            conn.set_read_timeout(Some(Duration::from_secs(60))).ok();
            answer(conn, &calls, &wake, &stop).ok();
        });
    }
}

fn answer(conn: UnixStream, calls: &Sender<Call>, wake: &OwnedFd, stop: &AtomicBool) -> Result<()> {
    let mut out = conn.try_clone()?;
    for line in BufReader::new(conn).lines() {
        let reply = match serde_json::from_str::<Request>(&line?) {
            Ok(Request::Stop) => {
                stop.store(true, Ordering::Relaxed);
                poke(wake);
                Reply { ok: true, message: "stopping".into(), links: vec![] }
            }
            Ok(request) => {
                let (tx, rx) = channel();
                calls.send(Call { request, reply: tx })?;
                poke(wake);
                rx.recv_timeout(Duration::from_secs(5))?
            }
            Err(e) => Reply { ok: false, message: format!("bad request: {e}"), links: vec![] },
        };
        let mut text = serde_json::to_string(&reply)?;
        text.push('\n');
        out.write_all(text.as_bytes())?;
    }
    Ok(())
}

/// Sends one request and returns its reply.
pub fn call(socket: &Path, req: &Request) -> Result<Reply> {
    let mut conn = UnixStream::connect(socket)
        .with_context(|| format!("no emulator answers at {} (is `wan up` running?)", socket.display()))?;
    conn.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut text = serde_json::to_string(req)?;
    text.push('\n');
    conn.write_all(text.as_bytes())?;
    let mut line = String::new();
    BufReader::new(conn).read_line(&mut line)?;
    let reply: Reply = serde_json::from_str(&line).context("the emulator's reply makes no sense")?;
    if !reply.ok {
        bail!("{}", reply.message);
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names() -> Vec<String> {
        ["a", "b", "c"].map(String::from).to_vec()
    }

    #[test]
    fn pairs_of_regions() {
        let r = names();
        assert_eq!(pairs(&r, "a", "b", Ways::OneWay).unwrap(), [(0, 1)]);
        assert_eq!(pairs(&r, "a", "b", Ways::Both).unwrap(), [(0, 1), (1, 0)]);
        assert_eq!(pairs(&r, "b", ANY, Ways::OneWay).unwrap(), [(1, 0), (1, 2)]);
        assert_eq!(pairs(&r, ANY, ANY, Ways::Both).unwrap().len(), 6);
        assert!(pairs(&r, "a", "a", Ways::Both).is_err());
        assert!(pairs(&r, "a", "x", Ways::Both).is_err());
    }

    #[test]
    fn requests_are_plain_json() {
        let r: Request = serde_json::from_str(r#"{"op":"degrade","a":"x","b":"y","add_ms":100,"loss_pct":2}"#).unwrap();
        let want = Request::Degrade {
            a: "x".into(),
            b: "y".into(),
            ways: Ways::Both,
            add_ms: 100.0,
            loss_pct: Some(2.0),
            jitter_pct: None,
            mbit: None,
        };
        assert_eq!(r, want);
        let r: Request = serde_json::from_str(r#"{"op":"heal"}"#).unwrap();
        assert_eq!(r, Request::Heal { a: any(), b: any(), ways: Ways::Both });
    }
}
