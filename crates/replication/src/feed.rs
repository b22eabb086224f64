//! The accepting side of a session: it sends the frames that the dialer lacks.
//!
//! Frames go out as they become durable, as many as the window has room for; the dialer's
//! acknowledgements make room. Neither the writer nor any other session waits for a slow standby.

use std::collections::VecDeque;
use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use decube_engine::log::{FollowError, FrameBatch};
use decube_engine::{Follower, Notify as EngineNotify, Role};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tonic::{Status, Streaming};

use crate::greeting::{self, PeerHello};
use crate::node::{Node, unavailable};
use crate::peers::DialerSession;
use crate::presence::Presence;
use crate::wire::{
    Dump, Feed, Frames, FromDialer, Member, PIECE_BYTES, Progress, ToDialer, Welcome, from_dialer,
    to_dialer,
};

/// Bytes of frames that are read at once.
const BATCH_BYTES: usize = 1 << 20;

/// A session with a member that dialed.
pub(crate) struct Session {
    pub(crate) node: Arc<Node>,
    pub(crate) inbound: Streaming<FromDialer>,
    pub(crate) outbound: mpsc::Sender<Result<ToDialer, Status>>,
    pub(crate) caller: Caller,
}

/// A dialer that has not completed the handshake.
pub(crate) struct Caller {
    /// It has a valid certificate.
    pub(crate) certified: bool,
    pub(crate) address: SocketAddr,
    pub(crate) presence: Presence,
}

/// The data for a dialer.
enum Plan {
    Nothing,
    Frames(Box<Follower>, Arc<FrameNotifier>),
    Dump,
}

/// The engine signals it when there are new frames.
#[derive(Default)]
struct FrameNotifier(Notify);

impl EngineNotify for FrameNotifier {
    fn notify(&self) {
        self.0.notify_one();
    }
}

impl Session {
    /// Runs the session until it ends, and sends the reason to the dialer.
    pub(crate) async fn run(mut self) {
        let outbound = self.outbound.clone();
        let stopping = self.node.stopping.clone();
        let ended = tokio::select! {
            ended = self.serve() => ended,
            () = stopping.cancelled() => Err(Status::unavailable("this server is stopping")),
        };
        if let Err(status) = ended {
            tracing::debug!(reason = status.message(), "a session of a peer ended");
            // This fails if the dialer has closed the connection.
            drop(outbound.try_send(Err(status)));
        }
    }

    async fn serve(&mut self) -> Result<(), Status> {
        let patience = self.node.options.peer_timeout;
        let mut epoch = self.node.epoch();
        let (node, certified) = (Arc::clone(&self.node), self.caller.certified);
        let greeting = greeting::receive(&node, certified, &mut self.inbound, &self.outbound);
        let from = self.caller.address;
        let log = |rejected: &Status| {
            // A broken connection is not a rejection.
            if rejected.source().is_none() {
                node.rejections.log(from.ip(), rejected.message().to_owned());
            }
        };
        let greeted = timeout(patience, greeting).await.unwrap_or_else(|_late| Err(silent()));
        let mut introduced = greeted.inspect_err(log)?;
        let _proven = self.caller.presence.prove();
        complete_address(&mut introduced.member, from);
        node.meet(&introduced.member).inspect_err(log)?;
        epoch.mark_unchanged();
        let plan = plan(&node, &introduced)?;
        let feed = match plan {
            Plan::Nothing => Feed::None,
            Plan::Frames(..) => Feed::Frames,
            Plan::Dump => Feed::Dump,
        };
        let mut welcome = Welcome { member: Some(node.member()), feed: 0 };
        welcome.set_feed(feed);
        greeting::send(&self.outbound, to_dialer::Message::Welcome(welcome)).await?;
        let member = &introduced.member;
        let session = node.peers.dialed_by(member, feed);
        node.knocked.notify_waiters();
        let _leaving = SessionGuard { node: &node, session };
        match plan {
            Plan::Dump => self.send_dump(&mut epoch, session).await,
            Plan::Nothing => self.stream(&mut epoch, session, None).await,
            Plan::Frames(follower, notifier) => {
                self.stream(&mut epoch, session, Some((follower, notifier))).await
            }
        }
    }

    /// Sends heartbeats and, if given, frames until the session ends.
    async fn stream(
        &mut self,
        epoch: &mut watch::Receiver<u64>,
        session: DialerSession,
        frames: Option<(Box<Follower>, Arc<FrameNotifier>)>,
    ) -> Result<(), Status> {
        let node = Arc::clone(&self.node);
        let mut ticks = interval(node.options.heartbeat_interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut follower, notifier) = frames.unzip();
        let notifier = notifier.unwrap_or_default();
        let mut window = Window::new(node.options.window_bytes);
        let mut heard_at = Instant::now();
        let mut more = follower.is_some();
        loop {
            tokio::select! {
                _ = epoch.changed() => return Err(changed()),
                message = self.inbound.message() => {
                    let progress = progress(message?)?;
                    heard_at = Instant::now();
                    window.acknowledged(progress.sequence);
                    let lag = window.lag(node.options.clock.wall());
                    node.peers.heard_from_dialer(session, progress, Some(lag));
                }
                _ = ticks.tick() => {
                    if heard_at.elapsed() > node.options.peer_timeout {
                        return Err(silent());
                    }
                    self.send(to_dialer::Message::Progress(node.progress())).await?;
                }
                () = notifier.0.notified() => more = follower.is_some(),
                () = std::future::ready(()), if more && window.has_room() => {
                    let Some(follower) = &mut follower else { continue };
                    match follower.take(BATCH_BYTES).map_err(|error| lost(&error))? {
                        Some(batch) => self.send_frames(batch, &mut window).await?,
                        None => more = false,
                    }
                }
            }
        }
    }

    async fn send_frames(&self, batch: FrameBatch, window: &mut Window) -> Result<(), Status> {
        window.sent(&batch);
        let mut bytes = batch.bytes;
        while !bytes.is_empty() {
            let bytes = bytes.split_to(bytes.len().min(PIECE_BYTES));
            self.send(to_dialer::Message::Frames(Frames { bytes })).await?;
        }
        Ok(())
    }

    /// Sends a dump of the store. The dialer starts a new session after installing it.
    async fn send_dump(
        &mut self,
        epoch: &mut watch::Receiver<u64>,
        session: DialerSession,
    ) -> Result<(), Status> {
        let mut dump = self.node.engine.dump(true).map_err(|error| unavailable(&error))?;
        loop {
            if epoch.has_changed().unwrap_or(true) {
                return Err(changed());
            }
            let taken = tokio::task::block_in_place(|| dump.take(PIECE_BYTES / 2));
            let mut bytes = bytes::Bytes::from(taken.map_err(|error| unavailable(&error))?);
            let end = bytes.is_empty();
            loop {
                let piece = bytes.split_to(bytes.len().min(PIECE_BYTES));
                let dump = to_dialer::Message::Dump(Dump { bytes: piece, end });
                self.send_while_alive(dump, session, epoch).await?;
                if bytes.is_empty() {
                    break;
                }
            }
            if end {
                return self.until_closed(epoch, session).await;
            }
        }
    }

    /// Sends a message as long as heartbeats arrive. The dialer may be busy with the disk.
    async fn send_while_alive(
        &mut self,
        message: to_dialer::Message,
        session: DialerSession,
        epoch: &mut watch::Receiver<u64>,
    ) -> Result<(), Status> {
        let patience = self.node.options.peer_timeout;
        let mut sending = std::pin::pin!(greeting::send(&self.outbound, message));
        loop {
            tokio::select! {
                sent = &mut sending => return sent,
                _ = epoch.changed() => return Err(changed()),
                heard = timeout(patience, self.inbound.message()) => {
                    let progress = progress(heard.map_err(|_late| silent())??)?;
                    self.node.peers.heard_from_dialer(session, progress, None);
                }
            }
        }
    }

    /// Waits until the dialer has installed the dump.
    async fn until_closed(
        &mut self,
        epoch: &mut watch::Receiver<u64>,
        session: DialerSession,
    ) -> Result<(), Status> {
        loop {
            let heard = timeout(self.node.options.peer_timeout, self.inbound.message());
            tokio::select! {
                _ = epoch.changed() => return Err(changed()),
                message = heard => {
                    let Some(message) = message.map_err(|_late| silent())?? else { return Ok(()) };
                    self.node.peers.heard_from_dialer(session, progress(Some(message))?, None);
                }
            }
        }
    }

    /// Sends a message, or fails if the peer does not accept it in time.
    async fn send(&self, message: to_dialer::Message) -> Result<(), Status> {
        let sent = greeting::send(&self.outbound, message);
        timeout(self.node.options.peer_timeout, sent).await.map_err(|_late| silent())?
    }
}

/// Chooses the data for a dialer: frames if its log is a beginning of this member's.
fn plan(node: &Node, dialer: &PeerHello) -> Result<Plan, Status> {
    let PeerHello { member, diverged } = dialer;
    let primary = node.engine.member_role().role == Role::Primary;
    if !primary || member.member_role().role != Role::Standby {
        return Ok(Plan::Nothing);
    }
    let status = node.engine.status();
    // Within a term only its primary writes. So equal terms and sequence numbers mean equal logs.
    let same_log =
        member.cluster_id == status.cluster_id && member.log_term == node.engine.log_term();
    if *diverged || !same_log {
        return Ok(Plan::Dump);
    }
    let notifier = Arc::new(FrameNotifier::default());
    let notify = Arc::<FrameNotifier>::clone(&notifier);
    match node.engine.follow(member.last_sequence + 1, notify) {
        Ok(follower) => Ok(Plan::Frames(Box::new(follower), notifier)),
        Err(FollowError::TooOld { .. } | FollowError::Ahead { .. }) => Ok(Plan::Dump),
        Err(error) => Err(lost(&error)),
    }
}

/// Frames without an acknowledgement.
struct Window {
    bytes_max: usize,
    bytes: usize,
    /// For each batch its last sequence number, its bytes, and the time of its first frame.
    batches: VecDeque<(u64, usize, Duration)>,
}

impl Window {
    fn new(bytes_max: usize) -> Self {
        Self { bytes_max, bytes: 0, batches: VecDeque::new() }
    }

    /// A batch may exceed the limit.
    fn has_room(&self) -> bool {
        self.bytes < self.bytes_max
    }

    fn sent(&mut self, batch: &FrameBatch) {
        self.bytes += batch.bytes.len();
        self.batches.push_back((batch.last.sequence, batch.bytes.len(), batch.first.wall));
    }

    fn acknowledged(&mut self, sequence: u64) {
        while let Some((last, bytes, _)) = self.batches.front()
            && *last <= sequence
        {
            self.bytes -= bytes;
            self.batches.pop_front();
        }
    }

    /// The age of the oldest frame without an acknowledgement.
    fn lag(&self, now: Duration) -> Duration {
        let oldest = self.batches.front();
        oldest.map_or(Duration::ZERO, |(.., wall)| now.saturating_sub(*wall))
    }
}

/// Records the end of a session when it is dropped.
struct SessionGuard<'a> {
    node: &'a Node,
    session: DialerSession,
}

impl Drop for SessionGuard<'_> {
    fn drop(&mut self) {
        self.node.peers.dialer_left(self.session);
    }
}

/// Replaces an unspecified address (0.0.0.0) of a member by the one that it dialed from.
fn complete_address(member: &mut Member, from: SocketAddr) {
    if let Ok(sent) = member.replication_address.parse::<SocketAddr>()
        && sent.ip().is_unspecified()
    {
        member.replication_address = SocketAddr::new(from.ip(), sent.port()).to_string();
    }
}

fn progress(message: Option<FromDialer>) -> Result<Progress, Status> {
    match message.and_then(|message| message.message) {
        Some(from_dialer::Message::Progress(progress)) => Ok(progress),
        Some(_) => Err(Status::invalid_argument(
            "the peer sent an unexpected message instead of its progress",
        )),
        None => Err(Status::unavailable("the peer closed the connection")),
    }
}

fn silent() -> Status {
    Status::deadline_exceeded("the peer was silent for too long")
}

fn changed() -> Status {
    Status::aborted("the role or term of this server changed; dial again")
}

fn lost(error: &FollowError) -> Status {
    Status::aborted(error.to_string())
}
