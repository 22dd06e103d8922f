//! Measures round trips between all regions with UDP probes.

use std::net::UdpSocket;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::control::LinkView;
use crate::{Region, netns};

const PORT: u16 = 7;
/// The probes run at real-time priority, below the emulator's, so that they
/// measure the network rather than the wait for a core.
const PRIORITY: i32 = 40;

/// Probes each ordered pair in turn and prints a CSV line for each.
pub fn run(
    regions: &[Region],
    links: &[LinkView],
    count: u32,
    interval_ms: f64,
    max_error_ms: Option<f64>,
) -> Result<()> {
    if count == 0 || !(0.0..=10_000.0).contains(&interval_ms) {
        bail!("count must be positive and the interval at most 10000 ms");
    }
    // Sockets keep the namespace of the thread that made them.
    let sockets = regions.iter().map(socket_in).collect::<Result<Vec<_>>>()?;
    let done = AtomicBool::new(false);
    let one_way = |a: &str, b: &str| {
        let l = links.iter().find(|l| l.from == a && l.to == b);
        l.map(|l| l.one_way_ms).unwrap_or_default()
    };
    crate::prioritise(-20, PRIORITY);
    println!("from,to,expected_ms,min_ms,p50_ms,p99_ms,max_ms,sent,lost,error_ms");
    let mut worst = 0.0f64;
    std::thread::scope(|s| -> Result<()> {
        for (_, echo) in &sockets {
            s.spawn(|| {
                crate::prioritise(-20, PRIORITY);
                echo_until(echo, &done);
            });
        }
        let result = (|| {
            for (a, (probe, _)) in regions.iter().zip(&sockets) {
                for b in regions.iter().filter(|b| b.name != a.name) {
                    let expected = one_way(&a.name, &b.name) + one_way(&b.name, &a.name);
                    let mut rtts = probe_pair(probe, &b.addr, count, interval_ms, expected)?;
                    rtts.sort_by(f64::total_cmp);
                    let q = |p: f64| match rtts.len() {
                        0 => f64::NAN,
                        n => rtts[((n - 1) as f64 * p).round() as usize],
                    };
                    let error = q(0.5) - expected;
                    worst = worst.max(error.abs());
                    println!(
                        "{},{},{expected:.3},{:.3},{:.3},{:.3},{:.3},{count},{},{error:.3}",
                        a.name,
                        b.name,
                        q(0.0),
                        q(0.5),
                        q(0.99),
                        q(1.0),
                        count as usize - rtts.len(),
                    );
                    if rtts.is_empty() && max_error_ms.is_some() {
                        bail!("no answer between {} and {}", a.name, b.name);
                    }
                }
            }
            Ok(())
        })();
        done.store(true, Ordering::Relaxed);
        result
    })?;
    match max_error_ms {
        Some(max) if worst > max => bail!("a median is {worst:.3} ms off, more than {max} ms"),
        _ => Ok(()),
    }
}

/// A probing and an echoing socket inside the region.
fn socket_in(r: &Region) -> Result<(UdpSocket, UdpSocket)> {
    std::thread::scope(|s| {
        s.spawn(|| {
            netns::enter(&r.ns)?;
            let probe = UdpSocket::bind((r.addr.as_str(), 0))?;
            let echo = UdpSocket::bind((r.addr.as_str(), PORT))
                .with_context(|| format!("cannot bind the echo port in {}", r.name))?;
            echo.set_read_timeout(Some(Duration::from_millis(50)))?;
            Ok((probe, echo))
        })
        .join()
        .expect("the socket thread does not panic")
    })
}

fn echo_until(socket: &UdpSocket, done: &AtomicBool) {
    let mut buf = [0u8; 64];
    while !done.load(Ordering::Relaxed) {
        if let Ok((n, from)) = socket.recv_from(&mut buf) {
            socket.send_to(&buf[..n], from).ok();
        }
    }
}

fn probe_pair(socket: &UdpSocket, to: &str, count: u32, interval_ms: f64, expected_ms: f64) -> Result<Vec<f64>> {
    let to = format!("{to}:{PORT}");
    let patience = Duration::from_secs_f64((expected_ms * 2.0 + 200.0) / 1e3);
    let interval = Duration::from_secs_f64(interval_ms / 1e3);
    let start = Instant::now();
    std::thread::scope(|s| {
        let sender = s.spawn(move || -> Result<()> {
            for k in 0..count {
                std::thread::sleep((interval * k).saturating_sub(start.elapsed()));
                let mut msg = [0u8; 20];
                msg[..4].copy_from_slice(&count.to_be_bytes());
                msg[4..20].copy_from_slice(&start.elapsed().as_nanos().to_be_bytes());
                socket.send_to(&msg, &to)?;
            }
            Ok(())
        });
        let end = start + interval * count + patience;
        let mut rtts = Vec::new();
        let mut buf = [0u8; 64];
        while rtts.len() < count as usize && Instant::now() < end {
            let left = end.saturating_duration_since(Instant::now());
            socket.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
            let Ok((n, _)) = socket.recv_from(&mut buf) else {
                continue;
            };
            if n == 20 {
                let sent = u128::from_be_bytes(buf[4..20].try_into().expect("16 bytes"));
                rtts.push(start.elapsed().as_nanos().saturating_sub(sent) as f64 / 1e6);
            }
        }
        sender.join().expect("the sender does not panic")?;
        // Answers that come too late must not count for the next pair.
        socket.set_nonblocking(true)?;
        while socket.recv_from(&mut buf).is_ok() {}
        socket.set_nonblocking(false)?;
        Ok(rtts)
    })
}
