//! The network between the nodes: a relay for UDP and TCP in front of every node's mesh, which can be cut and slowed
//! down for each direction of each pair. The link into a node can be narrowed, and counts its bytes.
//!
//! Others dial the relay of a node, which is where the node says that it is reached. A relay has one socket for each that
//! dials, so the node tells them apart; who dials is told by the port that it listens on, which is what it sends from
//! and what it states at the start of a TCP connection.
//! Peers know each other by certificate, so they do not notice.

use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The longest datagram.
const DATAGRAM_LEN_MAX: usize = 65_536;
/// The preamble of a mesh tunnel, which ends with the dialler's UDP port.
const PREAMBLE_LEN: usize = 10;
/// Chunks in flight in one direction of a TCP connection.
const CHUNKS_MAX: usize = 256;
/// The delay of TCP data that was lost, or that met a cut, before it is sent again.
const RETRANSMISSION_DELAY: Duration = Duration::from_millis(200);
/// A narrow link drops the datagrams that would wait longer, and TCP waits instead.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(150);
/// The most datagrams that wait at a narrow link.
const QUEUE_LEN_MAX: usize = 16_384;

/// Where UDP is blocked for a whole run, so that the mesh has to use TCP.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum BlockUdp {
    /// Between the first two nodes, and between a gateway and the second.
    Pair,
    /// Between all nodes, including gateways and nodes that are joining.
    All,
}

/// What happens to datagrams of one direction of a pair.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Rule {
    /// None arrives.
    pub cut: bool,
    /// Each takes this much longer, and up to as much again.
    pub delay_ms: u64,
    /// So many of a hundred are lost.
    pub loss_percent: u64,
}

impl Rule {
    /// Nothing arrives.
    pub const CUT: Self = Self { cut: true, delay_ms: 0, loss_percent: 0 };
}

/// What is between the nodes.
#[derive(Clone)]
pub struct Network {
    inner: Arc<Mutex<Inner>>,
}

struct Inner {
    /// Which node listens on a port.
    ports: BTreeMap<u16, u32>,
    rules: BTreeMap<(u32, u32), Rule>,
    /// How long the way takes between any two, whatever the rules say.
    way: Duration,
    blocks_udp: Option<BlockUdp>,
    random: blake3::OutputReader,
    /// The bits a second of each link that has no limit of its own.
    rate: Option<u64>,
    /// By the node that they lead to.
    links: BTreeMap<u32, Link>,
}

/// The link into one node, which all senders share.
#[derive(Default)]
struct Link {
    /// In bits a second.
    rate: Option<u64>,
    /// When the link has carried all that waits.
    free_at: Option<Instant>,
    received_len: u64,
    /// Keeps the datagrams of a narrow link in order, because QUIC takes reordering for loss.
    queue: Option<mpsc::Sender<Datagram>>,
}

struct Datagram {
    due: Instant,
    socket: Arc<UdpSocket>,
    target: SocketAddr,
    data: Vec<u8>,
}

impl Inner {
    fn random_below(&mut self, end: u64) -> u64 {
        let mut word = [0; 8];
        self.random.fill(&mut word);
        u64::from_le_bytes(word) % end
    }

    /// Puts bytes on the link into a node. Returns their time on it, or `None` if they `may_drop` and its queue is full.
    fn occupy(&mut self, to: u32, len: usize, may_drop: bool) -> Option<Duration> {
        let (link, now, len) = (self.links.entry(to).or_default(), Instant::now(), len as u64);
        let mut time = Duration::ZERO;
        // Gateways share the number 0, and so have no link of their own.
        if let Some(rate) = link.rate.or(self.rate).filter(|_| to != 0) {
            let waits = link.free_at.map_or(Duration::ZERO, |free_at| free_at.saturating_duration_since(now));
            if may_drop && waits > QUEUE_TIME_MAX {
                return None;
            }
            time = waits + Duration::from_nanos(len * 8_000_000_000 / rate.max(1));
            link.free_at = Some(now + time);
        }
        link.received_len += len;
        Some(time)
    }
}

impl Network {
    /// Nodes that are so far from each other.
    pub fn new(seed: u64, way: Duration, blocks_udp: Option<BlockUdp>) -> Self {
        let random = blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof();
        let (ports, rules, links) = Default::default();
        let inner = Inner { ports, rules, way, blocks_udp, random, rate: None, links };
        Self { inner: Arc::new(Mutex::new(inner)) }
    }

    /// Opens the relay of a node that listens on `port`; gives the relay's own port. Ends with the runtime.
    pub async fn relay(&self, node: u32, port: u16) -> anyhow::Result<u16> {
        let (front, listener) = loop {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context("a relay")?;
            match UdpSocket::bind(listener.local_addr()?).await {
                Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {}
                bound => break (bound.context("a relay")?, listener),
            }
        };
        let own = front.local_addr()?.port();
        self.inner.lock().ports.insert(port, node);
        let target = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        tokio::spawn(forward(self.clone(), Arc::new(front), node, target));
        tokio::spawn(forward_tcp(self.clone(), listener, node, target));
        Ok(own)
    }

    /// Sets what happens from one node to another.
    pub fn set(&self, from: u32, to: u32, rule: Rule) {
        self.inner.lock().rules.insert((from, to), rule);
    }

    /// Drops all that a node sends or is sent, until [`Self::heal`].
    pub fn cut_off(&self, node: u32) {
        let mut inner = self.inner.lock();
        for other in Vec::from_iter(inner.ports.values().copied().chain([0])) {
            inner.rules.extend([((node, other), Rule::CUT), ((other, node), Rule::CUT)]);
        }
    }

    /// Limits the link into every node, also into later ones. [`Self::heal`] keeps this limit. Returns the previous one.
    pub fn narrow_all(&self, bits_per_second: Option<u64>) -> Option<u64> {
        std::mem::replace(&mut self.inner.lock().rate, bits_per_second)
    }

    /// Gives the link into one node another limit, until [`Self::heal`].
    pub fn narrow(&self, node: u32, bits_per_second: u64) {
        self.inner.lock().links.entry(node).or_default().rate = Some(bits_per_second);
    }

    /// The bytes that the link into a node has accepted so far. That includes those for a node that is down.
    pub fn received_len(&self, node: u32) -> u64 {
        self.inner.lock().links.get(&node).map_or(0, |link| link.received_len)
    }

    /// Removes all rules, and the limits of single links.
    pub fn heal(&self) {
        let mut inner = self.inner.lock();
        inner.rules.clear();
        inner.links.values_mut().for_each(|link| link.rate = None);
    }

    /// Whether a datagram arrives, and after how long.
    fn fate(&self, from: u32, to: u32) -> Option<Duration> {
        let mut inner = self.inner.lock();
        let rule = inner.rules.get(&(from, to)).copied().unwrap_or_default();
        if rule.cut || (rule.loss_percent > 0 && inner.random_below(100) < rule.loss_percent) {
            return None;
        }
        let more = if rule.delay_ms > 0 { inner.random_below(rule.delay_ms) } else { 0 };
        Some(inner.way + Duration::from_millis(rule.delay_ms + more))
    }

    /// Who sends from a port; 0 for a gateway, or a newcomer that has not come up yet.
    fn node_at(&self, port: u16) -> u32 {
        self.inner.lock().ports.get(&port).copied().unwrap_or(0)
    }

    /// Sends a datagram on, if it is to arrive. What cannot be sent is lost, as datagrams are.
    async fn pass(&self, (from, to): (u32, u32), socket: &Arc<UdpSocket>, target: SocketAddr, data: &[u8]) {
        let is_blocked = match self.inner.lock().blocks_udp {
            Some(BlockUdp::All) => true,
            Some(BlockUdp::Pair) => matches!((from, to), (0 | 1, 2) | (2, 0 | 1)),
            None => false,
        };
        let Some(delay) = self.fate(from, to).filter(|_| !is_blocked) else { return };
        let Some(on_link) = self.inner.lock().occupy(to, data.len(), true) else { return };
        match (on_link, delay) {
            (Duration::ZERO, Duration::ZERO) => drop(socket.send_to(data, target).await),
            (Duration::ZERO, _) => {
                let (socket, data) = (socket.clone(), data.to_vec());
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    drop(socket.send_to(&data, target).await);
                });
            }
            _ => {
                let (due, socket, data) = (Instant::now() + on_link + delay, socket.clone(), data.to_vec());
                let mut inner = self.inner.lock();
                let queue = inner.links.entry(to).or_default().queue.get_or_insert_with(start_queue);
                drop(queue.try_send(Datagram { due, socket, target, data }));
            }
        }
    }
}

/// Sends each datagram when it is due.
fn start_queue() -> mpsc::Sender<Datagram> {
    let (sender, mut queue) = mpsc::channel::<Datagram>(QUEUE_LEN_MAX);
    tokio::spawn(async move {
        while let Some(Datagram { due, socket, target, data }) = queue.recv().await {
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            drop(socket.send_to(&data, target).await);
        }
    });
    sender
}

/// Forwards the TCP connections to a node, under the same rules as its datagrams.
async fn forward_tcp(network: Network, listener: TcpListener, node: u32, target: SocketAddr) {
    loop {
        let Ok((mut near, _)) = listener.accept().await else {
            tokio::time::sleep(RETRANSMISSION_DELAY).await;
            continue;
        };
        let network = network.clone();
        tokio::spawn(async move {
            let mut preamble = [0; PREAMBLE_LEN];
            near.read_exact(&mut preamble).await?;
            let [.., high, low] = preamble;
            let from = network.node_at(u16::from_be_bytes([high, low]));
            let mut far = TcpStream::connect(target).await?;
            near.set_nodelay(true).and(far.set_nodelay(true))?;
            let ((near_in, near_out), (far_in, far_out)) = (near.split(), far.split());
            tokio::select! {
                () = carry(&network, (from, node), &preamble, near_in, far_out) => {}
                () = carry(&network, (node, from), &[], far_in, near_out) => {}
            }
            std::io::Result::Ok(())
        });
    }
}

/// Carries `first`, and then one direction of a TCP connection. Loss and cuts delay the bytes and all that follow them.
async fn carry(
    network: &Network,
    (from, to): (u32, u32),
    first: &[u8],
    mut reader: ReadHalf<'_>,
    mut writer: WriteHalf<'_>,
) {
    let (sender, mut chunks) = mpsc::channel(CHUNKS_MAX);
    let read = async move {
        let (mut chunk, mut data) = (first.to_vec(), vec![0; DATAGRAM_LEN_MAX]);
        loop {
            let delay = loop {
                match network.fate(from, to) {
                    Some(delay) => break delay,
                    None => tokio::time::sleep(RETRANSMISSION_DELAY).await,
                }
            };
            let on_link = network.inner.lock().occupy(to, chunk.len(), false).unwrap_or_default();
            let Ok(()) = sender.send((Instant::now() + on_link + delay, chunk)).await else { return };
            if on_link > QUEUE_TIME_MAX {
                tokio::time::sleep(on_link - QUEUE_TIME_MAX).await;
            }
            let Ok(len @ 1..) = reader.read(&mut data).await else { return };
            chunk = data[..len].to_vec();
        }
    };
    let write = async move {
        while let Some((due, chunk)) = chunks.recv().await {
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            let Ok(()) = writer.write_all(&chunk).await else { return };
        }
    };
    tokio::join!(read, write);
}

/// From those who dial to the node.
async fn forward(network: Network, front: Arc<UdpSocket>, node: u32, target: SocketAddr) {
    let mut sockets: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut data = vec![0; DATAGRAM_LEN_MAX];
    loop {
        let Ok((len, source)) = front.recv_from(&mut data).await else { continue };
        let from = network.node_at(source.port());
        let socket = match sockets.get(&source) {
            Some(socket) => socket.clone(),
            None => {
                let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await else { continue };
                let socket = Arc::new(socket);
                sockets.insert(source, socket.clone());
                tokio::spawn(back(network.clone(), socket.clone(), front.clone(), (node, source)));
                socket
            }
        };
        network.pass((from, node), &socket, target, &data[..len]).await;
    }
}

/// From the node back to one of them.
async fn back(network: Network, socket: Arc<UdpSocket>, front: Arc<UdpSocket>, (node, source): (u32, SocketAddr)) {
    let mut data = vec![0; DATAGRAM_LEN_MAX];
    loop {
        let Ok((len, _)) = socket.recv_from(&mut data).await else { continue };
        let to = network.node_at(source.port());
        network.pass((node, to), &front, source, &data[..len]).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn hears(socket: &UdpSocket) -> Option<(Vec<u8>, SocketAddr)> {
        hears_within(socket, Duration::from_secs(30)).await
    }

    async fn hears_within(socket: &UdpSocket, time: Duration) -> Option<(Vec<u8>, SocketAddr)> {
        let mut data = vec![0; 100];
        let heard = tokio::time::timeout(time, socket.recv_from(&mut data)).await.ok()?.unwrap();
        data.truncate(heard.0);
        Some((data, heard.1))
    }

    #[tokio::test]
    async fn datagrams_go_both_ways_until_they_are_cut() {
        let (one, two) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let network = Network::new(1, Duration::ZERO, None);
        network.relay(1, one.local_addr().unwrap().port()).await.unwrap();
        let relay = network.relay(2, two.local_addr().unwrap().port()).await.unwrap();
        one.send_to(b"there", ("127.0.0.1", relay)).await.unwrap();
        let (data, from) = hears(&two).await.unwrap();
        assert_eq!(data, b"there");
        two.send_to(b"back", from).await.unwrap();
        assert_eq!(hears(&one).await.unwrap().0, b"back");
        network.set(1, 2, Rule::CUT);
        one.send_to(b"lost", ("127.0.0.1", relay)).await.unwrap();
        assert_eq!(hears_within(&two, Duration::from_millis(300)).await, None);
        two.send_to(b"still", from).await.unwrap();
        assert_eq!(hears(&one).await.unwrap().0, b"still", "one way only");
        network.heal();
        one.send_to(b"again", ("127.0.0.1", relay)).await.unwrap();
        assert_eq!(hears(&two).await.unwrap().0, b"again");
    }

    #[tokio::test]
    async fn a_narrow_link_delays_and_counts_datagrams() {
        let (one, two) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let network = Network::new(1, Duration::ZERO, None);
        let relay = network.relay(2, two.local_addr().unwrap().port()).await.unwrap();
        network.narrow(2, 16_000);
        let began = Instant::now();
        for byte in 0..3 {
            one.send_to(&[byte; 100], ("127.0.0.1", relay)).await.unwrap();
        }
        for byte in 0..3 {
            assert_eq!(hears(&two).await.unwrap().0, [byte; 100]);
        }
        assert!(began.elapsed() >= Duration::from_millis(150));
        assert_eq!((network.received_len(1), network.received_len(2)), (0, 300));
    }

    #[test]
    fn a_full_queue_drops_datagrams_and_delays_tcp() {
        let network = Network::new(1, Duration::ZERO, None);
        network.narrow_all(Some(8));
        let mut inner = network.inner.lock();
        assert_eq!(inner.occupy(1, 1000, true), Some(Duration::from_secs(1000)));
        assert_eq!(inner.occupy(1, 1000, true), None);
        assert!(inner.occupy(1, 1000, false) > Some(Duration::from_secs(1000)));
    }
}
