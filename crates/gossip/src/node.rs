//! Connects the protocol with sockets and timers. Runs on one thread.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::connection::{Connection, Failure, Side};
use crate::frames::{Kind, Sealer};
use crate::names::Names;
use crate::protocol::{Action, Protocol};
use crate::rejections::{Rejection, Rejections};

/// Longer datagrams are cut, and then rejected.
const DATAGRAM_BYTES_MAX: usize = 2048;
/// Datagrams that are read before the timers run.
const DATAGRAMS_MAX: usize = 64;
/// Connections from other members at a time.
const CONNECTIONS_MAX: usize = 128;
/// The time of one connection.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);
/// The time to send the end of this member to the others.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(1);
/// After an error of a socket, for example without free descriptors.
const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// Addresses without a response that are remembered, so that each is logged once.
const SILENT_MAX: usize = 256;

pub(crate) struct Node {
    pub(crate) protocol: Mutex<Protocol>,
    pub(crate) sealer: Mutex<Arc<Sealer>>,
    pub(crate) rejections: Mutex<Rejections>,
    pub(crate) frames_sent: AtomicU64,
    pub(crate) frames_received: AtomicU64,
    /// Ends a wait of the thread after a call changed the protocol.
    pub(crate) wake: Notify,
    pub(crate) names: Names,
    /// Called when a member, its state or its metadata changed.
    pub(crate) on_change: Box<dyn Fn() + Send + Sync>,
    pub(crate) started: Instant,
    pub(crate) silent: Mutex<BTreeSet<Arc<str>>>,
}

impl Node {
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Runs the protocol until `stop` is used or dropped, and then leaves.
    pub(crate) async fn run(
        self: Arc<Self>,
        udp: UdpSocket,
        listener: TcpListener,
        mut stop: oneshot::Receiver<()>,
    ) {
        tokio::spawn(Arc::clone(&self).accept(listener));
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        let mut changes = 0;
        loop {
            let deadline = self.act(&udp, &mut changes);
            tokio::select! {
                // Messages first: after a pause of this process, its probes have responses.
                biased;
                _ = &mut stop => break,
                readable = udp.readable() => {
                    if readable.is_err() {
                        sleep(ERROR_PAUSE).await;
                    }
                    self.receive(&udp, &mut buffer);
                }
                () = self.wake.notified() => {}
                () = sleep_until(deadline) => {}
            }
        }
        let members = self.protocol.lock().leave();
        let mut farewells = JoinSet::new();
        for member in members {
            let node = Arc::clone(&self);
            farewells.spawn(async move { node.exchange(&member).await });
        }
        let all = async { while farewells.join_next().await.is_some() {} };
        // Members that were not reached learn it from the others.
        let _ = timeout(LEAVE_TIME_MAX, all).await;
    }

    /// Does what the protocol asks for. Returns when to call it again.
    fn act(self: &Arc<Self>, udp: &UdpSocket, changes: &mut u64) -> Instant {
        let mut protocol = self.protocol.lock();
        let actions = protocol.advance(self.now());
        let deadline = self.started + protocol.deadline();
        let changes_now = protocol.peers.changes;
        drop(protocol);
        let sealer = Arc::clone(&self.sealer.lock());
        for action in actions {
            match action {
                Action::Send { to, message } => {
                    let Some(address) = self.names.find(&to) else { continue };
                    let frame = sealer.seal(Kind::Message, &[], &message);
                    // A datagram may get lost anyway.
                    let _ = udp.try_send_to(&frame, address);
                    self.frames_sent.fetch_add(1, Ordering::Relaxed);
                }
                Action::Contact { to } => {
                    tokio::spawn(Arc::clone(self).contact(to));
                }
            }
        }
        if std::mem::replace(changes, changes_now) != changes_now {
            (self.on_change)();
        }
        deadline
    }

    /// Reads the waiting datagrams.
    fn receive(&self, udp: &UdpSocket, buffer: &mut [u8]) {
        let sealer = Arc::clone(&self.sealer.lock());
        for _ in 0..DATAGRAMS_MAX {
            let Ok((length, from)) = udp.try_recv_from(buffer) else { return };
            let frame = buffer.get(..length).unwrap_or_default();
            let message = sealer.open(Kind::Message, &[], frame);
            let received = message.and_then(|message| {
                self.protocol.lock().receive(self.now(), &message, sealer.has_keys())
            });
            self.count_received(1);
            if let Err(reason) = received {
                self.reject(from.ip(), reason);
            }
        }
    }

    /// Connects to a member because the protocol asked for it.
    async fn contact(self: Arc<Self>, to: Arc<str>) {
        let failure = match timeout(CONNECTION_TIME_MAX, self.exchange(&to)).await {
            Ok(Ok(())) => None,
            Ok(Err(failure)) => Some(failure.to_string()),
            Err(_) => Some("it did not answer in time".to_owned()),
        };
        if failure.is_some() {
            self.protocol.lock().fail_contact(self.now(), &to);
            self.wake.notify_one();
        }
        let mut silent = self.silent.lock();
        if silent.len() >= SILENT_MAX {
            silent.clear();
        }
        match failure {
            None => {
                silent.remove(&to);
            }
            Some(reason) if silent.insert(Arc::clone(&to)) => {
                tracing::info!(address = %to, reason, "a gossip member cannot be reached");
            }
            Some(_) => {}
        }
    }

    /// Exchanges batches until neither side has news.
    async fn exchange(&self, to: &Arc<str>) -> Result<(), Failure> {
        let stream = self.names.connect(to).await?;
        let from = stream.peer_addr()?.ip();
        let sealer = Arc::clone(&self.sealer.lock());
        let mut connection = Connection::open(stream, Side::Dialer, sealer).await?;
        let mut next = Some(self.protocol.lock().greet(self.now(), to));
        while let Some(batch) = next {
            self.frames_sent.fetch_add(connection.send(&batch).await?, Ordering::Relaxed);
            let Some(response) = self.receive_batch(&mut connection, from).await? else {
                return Err(Failure::Closed);
            };
            next = self.protocol.lock().conclude(self.now(), to, response);
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Accepts connections from other members.
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
            let Ok((stream, from)) = listener.accept().await else {
                sleep(ERROR_PAUSE).await;
                continue;
            };
            let node = Arc::clone(&self);
            tokio::spawn(async move {
                // Other members report a failure themselves.
                let _ = timeout(CONNECTION_TIME_MAX, node.serve(stream, from)).await;
                drop(slot);
            });
        }
    }

    async fn serve(&self, stream: TcpStream, from: SocketAddr) -> Result<(), Failure> {
        let sealer = Arc::clone(&self.sealer.lock());
        let mut connection = Connection::open(stream, Side::Server, sealer).await?;
        while let Some(batch) = self.receive_batch(&mut connection, from.ip()).await? {
            let response = self.protocol.lock().respond(self.now(), batch);
            self.wake.notify_one();
            self.frames_sent.fetch_add(connection.send(&response).await?, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn receive_batch(
        &self,
        connection: &mut Connection,
        from: IpAddr,
    ) -> Result<Option<crate::batch::Batch>, Failure> {
        let received = connection.receive().await;
        match &received {
            Ok(Some(batch)) => self.count_received(1 + batch.metadata_list.len() as u64),
            Ok(None) | Err(Failure::Io(_) | Failure::Closed) => {}
            Err(Failure::Rejected(reason)) => {
                self.count_received(1);
                self.reject(from, *reason);
            }
        }
        received
    }

    fn count_received(&self, frames: u64) {
        self.frames_received.fetch_add(frames, Ordering::Relaxed);
    }

    fn reject(&self, from: IpAddr, reason: Rejection) {
        if self.rejections.lock().count(from, reason, self.now()) {
            tracing::warn!(%from, %reason, "a gossip frame was refused; more are only counted");
        }
    }
}
