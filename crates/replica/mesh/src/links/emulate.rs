//! Emulated distance and faults between endpoints, over real loopback sockets: for the demo and for tests.

use core::fmt;
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use types::limits::MESH_EMULATED_MAX;

/// How long a datagram waits for those before it, at most, where the rate is bounded.
const BUFFER_MAX: Duration = Duration::from_millis(100);
/// The largest UDP payload.
const DATAGRAM_LEN_MAX: usize = 65_535;
/// Chunks in flight in one direction of a TCP connection.
const STREAM_CHUNKS_MAX: usize = 256;
/// The receive buffer of a TCP connection that begins at a bounded rate. It stands for the queues along the path.
const NARROW_BUFFER_LEN: usize = 32 * 1024;
/// Diallers of one shared route.
const SOURCES_MAX: usize = 256;
const CUT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What happens to datagrams from one node to another.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Path {
    /// One-way delay.
    pub delay: Duration,
    /// Share of datagrams that are lost; 0 to 1.
    pub loss: f64,
    /// Whether nothing gets through.
    pub cut: bool,
    /// Bytes per second that get through; `None` for as many as the machine carries. What would wait longer than a tenth
    /// of a second is lost, as in a router.
    pub rate: Option<u64>,
    /// Longer UDP datagrams are lost; 0 blocks UDP. TCP is subject only to `delay`, `cut` and `rate`.
    pub udp_len_max: Option<usize>,
}

/// A sea with nodes around it, numbered as the caller likes. Dropped, all routes end.
pub struct Sea {
    shared: Arc<Shared>,
    routes: Mutex<Vec<(Route, Mapping)>>,
    forgotten: Mutex<Vec<Arc<UdpSocket>>>,
    _end: DropGuard,
}

/// Sees each datagram that enters the sea: from, to, bytes. It must not call the sea.
pub type Tap = Arc<dyn Fn(u32, u32, &[u8]) + Send + Sync>;

struct Shared {
    state: Mutex<State>,
    end: CancellationToken,
}

struct State {
    paths: HashMap<(u32, u32), Path>,
    /// When a path of bounded rate has sent what it took.
    free_at: HashMap<(u32, u32), Instant>,
    random: SmallRng,
    tap: Option<Tap>,
}

impl Sea {
    /// A sea without distance. `seed` decides which datagrams are lost.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let end = CancellationToken::new();
        let state =
            State { paths: HashMap::new(), free_at: HashMap::new(), random: SmallRng::seed_from_u64(seed), tap: None };
        let shared = Arc::new(Shared { state: Mutex::new(state), end: end.clone() });
        Self { shared, routes: Mutex::default(), forgotten: Mutex::default(), _end: end.drop_guard() }
    }

    /// Opens the route on which node `from` dials node `to`, which listens at `target`; gives the address to dial. What
    /// comes back takes the path from `to` to `from`. Needs a tokio runtime.
    ///
    /// # Errors
    /// When a socket cannot be had.
    pub async fn route(&self, from: u32, to: u32, target: SocketAddr) -> std::io::Result<SocketAddr> {
        let (route, address) = self.open(from, to, target).await?;
        let mapping = route.map().await?;
        self.routes.lock().push((route, mapping));
        Ok(address)
    }

    /// Like [`Sea::route`], for an address that several nodes dial. All of them take the paths of `from`.
    ///
    /// # Errors
    /// When no socket can be bound.
    pub async fn shared_route(&self, from: u32, to: u32, target: SocketAddr) -> std::io::Result<SocketAddr> {
        let (route, address) = self.open(from, to, target).await?;
        tokio::spawn(self.shared.end.clone().run_until_cancelled_owned(route.forward_udp_by_source()));
        Ok(address)
    }

    /// Binds the port of a route, and starts forwarding TCP.
    async fn open(&self, from: u32, to: u32, target: SocketAddr) -> std::io::Result<(Route, SocketAddr)> {
        let (near, listener) = bind_both().await?;
        let address = near.local_addr()?;
        let route = Route { there: Current { shared: self.shared.clone(), from, to }, near: Arc::new(near), target };
        tokio::spawn(self.shared.end.clone().run_until_cancelled_owned(route.clone().forward_tcp(listener)));
        Ok((route, address))
    }

    /// Makes the routes from one node to another forget their UDP mapping, as a NAT does. `to` then sees `from` at a new
    /// port, and what it sends to the old one is lost.
    ///
    /// # Errors
    /// When no socket can be bound.
    pub async fn rebind(&self, from: u32, to: u32) -> std::io::Result<()> {
        let matches = |(route, _): &mut (Route, Mapping)| (route.there.from, route.there.to) == (from, to);
        let old: Vec<_> = self.routes.lock().extract_if(.., matches).collect();
        for (route, Mapping { flows, socket }) in old {
            drop(flows);
            let mapping = route.map().await?;
            // The old port stays bound, so that no other program gets it.
            self.forgotten.lock().push(socket);
            self.routes.lock().push((route, mapping));
        }
        Ok(())
    }

    /// Sets the path from one node to another, for datagrams that enter it from now on.
    pub fn set(&self, from: u32, to: u32, path: Path) {
        self.shared.state.lock().paths.insert((from, to), path);
    }

    /// The path from one node to another.
    #[must_use]
    pub fn path(&self, from: u32, to: u32) -> Path {
        self.shared.state.lock().paths.get(&(from, to)).copied().unwrap_or_default()
    }

    /// Shows all traffic to `tap`, the lost and the cut too.
    pub fn set_tap(&self, tap: Tap) {
        self.shared.state.lock().tap = Some(tap);
    }
}

impl fmt::Debug for Sea {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sea({} paths)", self.shared.state.lock().paths.len())
    }
}

/// A forwarder from one node to another, for UDP and TCP.
#[derive(Clone)]
struct Route {
    there: Current,
    near: Arc<UdpSocket>,
    target: SocketAddr,
}

/// The socket from which a route sends to its target.
struct Mapping {
    socket: Arc<UdpSocket>,
    flows: DropGuard,
}

impl Route {
    /// Starts forwarding datagrams through a new socket.
    async fn map(&self) -> std::io::Result<Mapping> {
        let far = Arc::new(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?);
        let end = self.there.shared.end.child_token();
        // where `from` was last seen
        let dialler = Arc::new(Mutex::new(None));
        let ends = Ends { seen: Some(dialler.clone()), target: Arc::new(Mutex::new(Some(self.target))) };
        self.there.clone().flow(self.near.clone(), far.clone(), ends, &end);
        self.there.reversed().flow(far.clone(), self.near.clone(), Ends { seen: None, target: dialler }, &end);
        Ok(Mapping { socket: far, flows: end.drop_guard() })
    }

    /// Forwards datagrams through one socket for each source, as a NAT does.
    async fn forward_udp_by_source(self) {
        let (end, mut buffer) = (&self.there.shared.end, vec![0; DATAGRAM_LEN_MAX]);
        let mut sources = HashMap::new();
        loop {
            let Ok((len, source)) = self.near.recv_from(&mut buffer).await else { continue };
            let Some(due) = self.there.enter(&buffer[..len]) else { continue };
            if !sources.contains_key(&source) && sources.len() < SOURCES_MAX {
                let Ok(far) = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.map(Arc::new) else { continue };
                let fixed = |address: SocketAddr| Arc::new(Mutex::new(Some(address)));
                let (sender, receiver) = mpsc::channel(MESH_EMULATED_MAX);
                tokio::spawn(end.clone().run_until_cancelled_owned(deliver(receiver, far.clone(), fixed(self.target))));
                self.there.reversed().flow(far, self.near.clone(), Ends { seen: None, target: fixed(source) }, end);
                sources.insert(source, sender);
            }
            if let Some(sender) = sources.get(&source) {
                let _ = sender.try_send(Afloat { due, bytes: buffer[..len].to_vec() });
            }
        }
    }

    async fn forward_tcp(self, listener: TcpListener) {
        while let Ok((mut near, _)) = listener.accept().await {
            let (there, back, target) = (self.there.clone(), self.there.reversed(), self.target);
            tokio::spawn(self.there.shared.end.clone().run_until_cancelled_owned(async move {
                let Ok(mut far) = TcpStream::connect(target).await else { return };
                let _ = (near.set_nodelay(true), far.set_nodelay(true));
                let ((near_in, near_out), (far_in, far_out)) = (near.split(), far.split());
                tokio::select! {
                    () = there.stream(near_in, far_out) => {}
                    () = back.stream(far_in, near_out) => {}
                }
            }));
        }
    }
}

/// Binds a loopback port that is free for both UDP and TCP.
async fn bind_both() -> std::io::Result<(UdpSocket, TcpListener)> {
    loop {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        match UdpSocket::bind(listener.local_addr()?).await {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {}
            bound => return Ok((bound?, listener)),
        }
    }
}

/// One direction of a route.
#[derive(Clone)]
struct Current {
    shared: Arc<Shared>,
    from: u32,
    to: u32,
}

/// Where a direction's datagrams come from, if that is to be kept, and where they go.
struct Ends {
    seen: Option<Arc<Mutex<Option<SocketAddr>>>>,
    target: Arc<Mutex<Option<SocketAddr>>>,
}

/// A datagram on its way.
struct Afloat {
    due: Instant,
    bytes: Vec<u8>,
}

impl Current {
    fn reversed(&self) -> Self {
        Self { shared: self.shared.clone(), from: self.to, to: self.from }
    }

    fn path(&self) -> Path {
        self.shared.state.lock().paths.get(&(self.from, self.to)).copied().unwrap_or_default()
    }

    /// Carries one direction of a TCP connection until it ends. A cut holds the bytes back, as retransmission would.
    async fn stream(&self, mut reader: ReadHalf<'_>, mut writer: WriteHalf<'_>) {
        let (sender, mut afloat) = mpsc::channel(STREAM_CHUNKS_MAX);
        let read = async move {
            let mut buffer = vec![0; DATAGRAM_LEN_MAX];
            if self.path().rate.is_some() {
                let stream: &TcpStream = reader.as_ref();
                let _ = socket2::SockRef::from(stream).set_recv_buffer_size(NARROW_BUFFER_LEN);
                buffer.truncate(NARROW_BUFFER_LEN / 8);
            }
            while let Ok(len @ 1..) = reader.read(&mut buffer).await {
                if let Some(rate) = self.path().rate {
                    tokio::time::sleep(Duration::from_secs_f64(len as f64 / rate.max(1) as f64)).await;
                }
                let tap = self.shared.state.lock().tap.clone();
                tap.inspect(|tap| tap(self.from, self.to, &buffer[..len]));
                let chunk = Afloat { due: Instant::now() + self.path().delay, bytes: buffer[..len].to_vec() };
                if sender.send(chunk).await.is_err() {
                    break;
                }
            }
        };
        let write = async move {
            while let Some(Afloat { due, bytes }) = afloat.recv().await {
                if due > Instant::now() {
                    tokio::time::sleep_until(due).await;
                }
                while self.path().cut {
                    tokio::time::sleep(CUT_POLL_INTERVAL).await;
                }
                if writer.write_all(&bytes).await.is_err() {
                    break;
                }
            }
        };
        tokio::join!(read, write);
    }

    /// Carries datagrams from one socket to the other, until the sea ends.
    fn flow(self, enters: Arc<UdpSocket>, leaves: Arc<UdpSocket>, ends: Ends, end: &CancellationToken) {
        let (sender, receiver) = mpsc::channel(MESH_EMULATED_MAX);
        let target = ends.target;
        tokio::spawn(end.clone().run_until_cancelled_owned(deliver(receiver, leaves, target)));
        tokio::spawn(end.clone().run_until_cancelled_owned(async move {
            let mut buffer = vec![0; DATAGRAM_LEN_MAX];
            loop {
                // an error of a datagram socket is about a datagram of before: the other end was away
                let Ok((len, source)) = enters.recv_from(&mut buffer).await else { continue };
                if let Some(seen) = &ends.seen {
                    *seen.lock() = Some(source);
                }
                if let Some(due) = self.enter(&buffer[..len]) {
                    // one too many is lost, as in a router
                    let _ = sender.try_send(Afloat { due, bytes: buffer[..len].to_vec() });
                }
            }
        }));
    }

    /// When a datagram that enters now comes out; `None` if it is lost.
    fn enter(&self, bytes: &[u8]) -> Option<Instant> {
        let mut state = self.shared.state.lock();
        if let Some(tap) = state.tap.clone() {
            tap(self.from, self.to, bytes);
        }
        let path = state.paths.get(&(self.from, self.to)).copied().unwrap_or_default();
        let is_too_long = path.udp_len_max.is_some_and(|len_max| bytes.len() > len_max);
        if path.cut || is_too_long || (path.loss > 0.0 && state.random.random::<f64>() < path.loss) {
            return None;
        }
        let now = Instant::now();
        let Some(rate) = path.rate else { return Some(now + path.delay) };
        let free_at = state.free_at.entry((self.from, self.to)).or_insert(now);
        let begins = (*free_at).max(now);
        if begins - now > BUFFER_MAX {
            return None;
        }
        *free_at = begins + Duration::from_secs_f64(bytes.len() as f64 / rate.max(1) as f64);
        Some(*free_at + path.delay)
    }
}

/// In the order in which they entered: a delay that was shortened does not make the later overtake the earlier.
async fn deliver(mut afloat: mpsc::Receiver<Afloat>, socket: Arc<UdpSocket>, target: Arc<Mutex<Option<SocketAddr>>>) {
    while let Some(Afloat { due, bytes }) = afloat.recv().await {
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
        let target = *target.lock();
        if let Some(target) = target {
            let _ = socket.send_to(&bytes, target).await;
        }
    }
}
