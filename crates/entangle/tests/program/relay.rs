//! A relay on loopback in front of an HTTP service, which fails the requests that a test chooses and counts the bytes of responses.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// What happens to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    None,
    /// The relay responds with this status.
    Status(u16),
    /// The relay responds with 403 and this error code of S3.
    Forbidden(&'static str),
    /// The connection closes before the service sees the request.
    Reset,
    /// The connection closes after so many bytes of the response.
    Cut(usize),
    /// The response stops after so many bytes, and the connection stays open.
    Stall(usize),
    /// The response arrives in pieces of 16 KiB, with this pause before each.
    Slow(Duration),
}

/// Gets the request line, and the bytes of responses so far.
type Plan = Box<dyn FnMut(&str, u64) -> Fault + Send>;

pub(crate) struct Relay {
    pub(crate) endpoint: String,
    shared: Arc<Shared>,
}

struct Shared {
    service: String,
    plan: Mutex<Plan>,
    response_bytes: AtomicU64,
}

impl Relay {
    /// Its threads end with the test program.
    pub(crate) fn to(endpoint: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let service = endpoint.strip_prefix("http://").unwrap().to_owned();
        let plan: Plan = Box::new(|_, _| Fault::None);
        let shared = Arc::new(Shared { service, plan: Mutex::new(plan), response_bytes: AtomicU64::new(0) });
        let relay = Self { endpoint: format!("http://{}", listener.local_addr().unwrap()), shared: shared.clone() };
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = shared.clone();
                std::thread::spawn(move || {
                    let _ = relay_requests(&client, &shared);
                    let _ = client.shutdown(Shutdown::Both);
                });
            }
        });
        relay
    }

    pub(crate) fn plan(&self, plan: impl FnMut(&str, u64) -> Fault + Send + 'static) {
        *self.shared.plan.lock().unwrap() = Box::new(plan);
    }

    /// Returns the bytes of responses so far, and counts from 0 again.
    pub(crate) fn take_response_bytes(&self) -> u64 {
        self.shared.response_bytes.swap(0, Ordering::SeqCst)
    }
}

/// A client waits for each response, so a request line is always at the start of a read.
fn relay_requests(mut client: &TcpStream, shared: &Arc<Shared>) -> io::Result<()> {
    let (mut service, fault) = (TcpStream::connect(&shared.service)?, Arc::new(Mutex::new(Fault::None)));
    client.set_nodelay(true).and(service.set_nodelay(true))?;
    let (from, to, current, counter) = (service.try_clone()?, client.try_clone()?, fault.clone(), shared.clone());
    std::thread::spawn(move || {
        let _ = relay_responses(&from, &to, &current, &counter.response_bytes);
        let _ = to.shutdown(Shutdown::Both);
    });
    let mut buffer = vec![0; 64 << 10];
    while let Ok(len @ 1..) = client.read(&mut buffer) {
        let bytes = &buffer[..len];
        if ["GET /", "PUT /", "POST /", "DELETE /", "HEAD /"].iter().any(|start| bytes.starts_with(start.as_bytes())) {
            let line = String::from_utf8_lossy(bytes.split(|byte| *byte == b'\r').next().unwrap());
            let chosen = (*shared.plan.lock().unwrap())(&line, shared.response_bytes.load(Ordering::SeqCst));
            if let Fault::Status(status) = chosen {
                let response = format!("HTTP/1.1 {status} Fault\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
                client.write_all(response.as_bytes())?;
            }
            if let Fault::Forbidden(code) = chosen {
                write!(client, "HTTP/1.1 403 Fault\r\nconnection: close\r\n\r\n<Error><Code>{code}</Code></Error>")?;
            }
            if matches!(chosen, Fault::Status(_) | Fault::Forbidden(_) | Fault::Reset) {
                break;
            }
            *fault.lock().unwrap() = chosen;
        }
        service.write_all(bytes)?;
    }
    service.shutdown(Shutdown::Both)
}

fn relay_responses(
    mut from: &TcpStream,
    mut to: &TcpStream,
    fault: &Mutex<Fault>,
    count: &AtomicU64,
) -> io::Result<()> {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(len @ 1..) = from.read(&mut buffer) {
        let (before, mut passed) = (*fault.lock().unwrap(), len);
        if let Fault::Cut(left) | Fault::Stall(left) = &mut *fault.lock().unwrap() {
            passed = len.min(*left);
            *left -= passed;
        }
        if let Fault::Slow(pause) = before {
            std::thread::sleep(pause);
        }
        count.fetch_add(passed as u64, Ordering::SeqCst);
        to.write_all(&buffer[..passed])?;
        if passed < len && matches!(before, Fault::Cut(_)) {
            break;
        }
    }
    Ok(())
}
