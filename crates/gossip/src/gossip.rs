//! A running member.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use bytes::Bytes;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::batch::METADATA_BYTES_MAX;
use crate::frames::{KEY_BYTES, KEYS_MAX, Sealer};
use crate::identity::{ADDRESS_BYTES_MAX, MemberId};
use crate::names::Names;
use crate::node::Node;
use crate::options::{Options, Timing};
use crate::peers::PeerState;
use crate::protocol::Protocol;
use crate::rejections::{Rejection, Rejections};

/// The longest time in the options.
const TIME_MAX: Duration = Duration::from_secs(3600);
/// A free TCP port may be in use for UDP.
const PORT_TRIES: usize = 20;

/// Why a member did not start, or rejected a call.
#[derive(Debug, Error)]
pub enum GossipError {
    #[error("{protocol} port {address} is already in use")]
    AddressInUse { protocol: &'static str, address: SocketAddr },
    #[error("cannot listen on {protocol} port {address}")]
    Listen { protocol: &'static str, address: SocketAddr, source: io::Error },
    #[error("cannot start the gossip thread")]
    Start { source: io::Error },
    #[error("the gossip thread failed; the standard error output has the reason")]
    Failed,
    #[error("{address:?} is not an address for other members: {reason}")]
    Advertise { address: String, reason: &'static str },
    #[error(
        "the probe timeout must be positive and less than the probe interval, and no time more than an hour"
    )]
    Timing,
    #[error("a card has at most {METADATA_BYTES_MAX} bytes")]
    MetadataTooLarge,
    #[error("a key has {KEY_BYTES} bytes, and there are at most {KEYS_MAX}")]
    Keys,
}

/// Another member.
#[derive(Clone, Debug)]
pub struct PeerView {
    pub address: String,
    pub state: PeerState,
    /// Empty until it arrived.
    pub metadata: Bytes,
    /// Time since the last sign of life that any member reported.
    pub silent: Duration,
}

/// Counters since the start.
#[derive(Clone, Debug)]
pub struct Statistics {
    pub frames_sent: u64,
    pub frames_received: u64,
    pub frames_rejected: Vec<(Rejection, u64)>,
}

/// A running gossip member. It stays in the cluster until it is closed or dropped.
pub struct Gossip {
    node: Arc<Node>,
    local_address: SocketAddr,
    thread: Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>,
}

impl Gossip {
    /// Opens the ports and joins the cluster. `on_change` is called from the member's thread after
    /// members, states or metadata changed; it must not wait.
    pub fn start(
        options: &Options,
        keys: &[Vec<u8>],
        metadata: Vec<u8>,
        on_change: impl Fn() + Send + Sync + 'static,
    ) -> Result<Self, GossipError> {
        let sealer = Sealer::new(&options.label, &keys_of(keys)?);
        let metadata = metadata_of(metadata)?;
        let Timing { probe_interval, probe_timeout, suspicion } = options.timing;
        let longest = probe_interval.max(suspicion);
        if probe_timeout.is_zero() || probe_timeout >= probe_interval || longest > TIME_MAX {
            return Err(GossipError::Timing);
        }
        let (listener, udp) = listen(options.listen)?;
        let start = |source| GossipError::Start { source };
        let local_address = listener.local_addr().map_err(start)?;
        let address = advertised(&options.advertise, local_address.port())?;
        let id = MemberId { address: address.into(), generation: options.generation };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            // They only resolve host names.
            .max_blocking_threads(4)
            .build()
            .map_err(start)?;
        let node = Arc::new(Node {
            protocol: Mutex::new(Protocol::new(id, options.timing, metadata, random())),
            sealer: Mutex::new(Arc::new(sealer)),
            rejections: Mutex::new(Rejections::default()),
            frames_sent: AtomicU64::new(0),
            frames_received: AtomicU64::new(0),
            wake: Notify::new(),
            names: Names::new(local_address),
            on_change: Box::new(on_change),
            started: Instant::now(),
            silent: Mutex::default(),
        });
        let (stop, stopped) = oneshot::channel();
        let running = Arc::clone(&node);
        let (listener, udp) = {
            let _runtime = runtime.enter();
            let listener = tokio::net::TcpListener::from_std(listener).map_err(start)?;
            (listener, tokio::net::UdpSocket::from_std(udp).map_err(start)?)
        };
        let thread = thread::Builder::new().name("decube-gossip".into()).spawn(move || {
            runtime.block_on(running.run(udp, listener, stopped));
            // A slow name server must not delay the end.
            runtime.shutdown_background();
        });
        let thread = thread.map_err(start)?;
        tracing::info!(address = %local_address, "the gossip port is open");
        Ok(Self { node, local_address, thread: Mutex::new(Some((stop, thread))) })
    }

    /// The address of both ports.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    /// Replaces this member's metadata. It reaches the others asynchronously.
    pub fn publish(&self, metadata: Vec<u8>) -> Result<(), GossipError> {
        let metadata = metadata_of(metadata)?;
        self.node.protocol.lock().publish(metadata);
        self.node.wake.notify_one();
        Ok(())
    }

    /// Replaces the addresses that this member connects to until their members are known.
    pub fn join(&self, addresses: Vec<String>) {
        self.node.protocol.lock().join(addresses);
        self.node.wake.notify_one();
    }

    /// The other members.
    pub fn peers(&self) -> Result<Vec<PeerView>, GossipError> {
        if self.thread.lock().as_ref().is_some_and(|(_, thread)| thread.is_finished()) {
            return Err(GossipError::Failed);
        }
        let mut protocol = self.node.protocol.lock();
        protocol.set_time(self.node.now());
        let now = protocol.effects.now;
        let peers = protocol.peers.by_address.values();
        let view = peers.map(|peer| PeerView {
            address: peer.id.address.to_string(),
            state: peer.state,
            metadata: peer.current_metadata(),
            silent: now.saturating_sub(peer.heard_at),
        });
        Ok(view.collect())
    }

    /// Replaces the keys: the first encrypts, all decrypt. Without keys frames are plain text.
    pub fn set_keys(&self, keys: &[Vec<u8>]) -> Result<(), GossipError> {
        let keys = keys_of(keys)?;
        let mut sealer = self.node.sealer.lock();
        *sealer = Arc::new(sealer.with_keys(&keys));
        Ok(())
    }

    /// The counters.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        Statistics {
            frames_sent: self.node.frames_sent.load(Ordering::Relaxed),
            frames_received: self.node.frames_received.load(Ordering::Relaxed),
            frames_rejected: self.node.rejections.lock().counts().collect(),
        }
    }

    /// Leaves the cluster and closes the ports. Blocks for a second at most. Closing twice is fine.
    pub fn close(&self) {
        let thread = self.thread.lock().take();
        if let Some((stop, thread)) = thread {
            drop(stop);
            if thread.join().is_err() {
                tracing::error!("the gossip thread had failed");
            }
        }
    }
}

impl Drop for Gossip {
    fn drop(&mut self) {
        self.close();
    }
}

fn random() -> u64 {
    let mut bytes = [0; 8];
    SystemRandom::new().fill(&mut bytes).expect("the operating system has random numbers");
    u64::from_ne_bytes(bytes)
}

fn metadata_of(metadata: Vec<u8>) -> Result<Bytes, GossipError> {
    if metadata.len() > METADATA_BYTES_MAX {
        Err(GossipError::MetadataTooLarge)
    } else {
        Ok(metadata.into())
    }
}

fn keys_of(keys: &[Vec<u8>]) -> Result<Vec<[u8; KEY_BYTES]>, GossipError> {
    if keys.len() > KEYS_MAX {
        return Err(GossipError::Keys);
    }
    let keys = keys.iter().map(|key| key.as_slice().try_into().map_err(|_| GossipError::Keys));
    keys.collect()
}

/// The advertised address, with the selected port instead of port 0.
fn advertised(address: &str, port_bound: u16) -> Result<String, GossipError> {
    let bad = |reason| GossipError::Advertise { address: address.to_owned(), reason };
    let (host, port) = address.rsplit_once(':').ok_or(bad("it has no port"))?;
    let port: u16 = port.parse().map_err(|_| bad("its port is not a number"))?;
    if host.is_empty() || host == Ipv4Addr::UNSPECIFIED.to_string() || host == "[::]" {
        return Err(bad("it has no host"));
    }
    let port = if port == 0 { port_bound } else { port };
    let address = format!("{host}:{port}");
    if address.len() > ADDRESS_BYTES_MAX { Err(bad("it is too long")) } else { Ok(address) }
}

/// Binds TCP and UDP with the same port number.
fn listen(address: SocketAddr) -> Result<(TcpListener, UdpSocket), GossipError> {
    let failed = |protocol, address, source: io::Error| match source.kind() {
        io::ErrorKind::AddrInUse => GossipError::AddressInUse { protocol, address },
        _ => GossipError::Listen { protocol, address, source },
    };
    let mut tries = if address.port() == 0 { PORT_TRIES } else { 1 };
    loop {
        tries -= 1;
        let listener = TcpListener::bind(address).map_err(|error| failed("TCP", address, error))?;
        let bound = listener.local_addr().map_err(|error| failed("TCP", address, error))?;
        match UdpSocket::bind(bound) {
            Ok(udp) => {
                let unblocked = listener.set_nonblocking(true).and(udp.set_nonblocking(true));
                unblocked.map_err(|error| failed("TCP", address, error))?;
                return Ok((listener, udp));
            }
            Err(error) if tries == 0 => return Err(failed("UDP", bound, error)),
            Err(_) => {}
        }
    }
}
