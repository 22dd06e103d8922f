//! Addresses for servers that must know theirs before they start, or keep it across a restart.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// Below the ephemeral range, so that no socket of another test gets a port from the system while its server is down, and below
/// the ports that the data in `tests/releases` names.
const PORTS: Range<u16> = 20_000..29_700;
const BLOCK_LEN: u16 = 50;

/// A loopback address that is free for TCP and UDP. No other call returns it, in any process, until this process has ended.
pub fn free_address() -> String {
    static UNUSED: Mutex<Vec<u16>> = Mutex::new(Vec::new());
    let mut unused = UNUSED.lock().unwrap();
    loop {
        match unused.pop() {
            Some(port) => return format!("127.0.0.1:{port}"),
            None => unused.extend(reserve_block().filter(|port| is_free(*port))),
        }
    }
}

/// A block belongs to the process that listens on its first port.
fn reserve_block() -> Range<u16> {
    for first in PORTS.step_by(BLOCK_LEN.into()) {
        if let Ok(listener) = TcpListener::bind(("127.0.0.1", first)) {
            std::mem::forget(listener);
            return first + 1..first + BLOCK_LEN;
        }
    }
    panic!("all ports in {PORTS:?} are reserved");
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok()
}
