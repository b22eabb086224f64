//! The dialer's side of a session: applies frames and reports its progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use decube_engine::{Completion, Error, FrameReader, Mailbox, Outcome};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tonic::{Status, Streaming};

use crate::node::{Node, unavailable};
use crate::wire::{Feed, FromDialer, Member, Progress, ToDialer, from_dialer, to_dialer};

/// Messages whose frames may wait for the writer.
const WAITING_MAX: usize = 1_024;

/// A session with a peer that was dialed, after its welcome.
pub(crate) struct Session<'a> {
    pub(crate) node: &'a Arc<Node>,
    pub(crate) address: &'a str,
    pub(crate) inbound: Streaming<ToDialer>,
    pub(crate) outbound: mpsc::Sender<FromDialer>,
    pub(crate) peer: Member,
}

/// Why a session ended without a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// A role or term changed, or a dump was installed: dial again.
    Again,
}

impl Session<'_> {
    /// Runs the session until it ends.
    pub(crate) async fn run(
        mut self,
        feed: Feed,
        mut epoch: watch::Receiver<u64>,
    ) -> Result<Ended, Status> {
        let right = match feed {
            Feed::None => None,
            Feed::Frames | Feed::Dump => self.node.begin_feed(),
        };
        if right.is_none() {
            return self.copy(&mut epoch, None).await;
        }
        self.node.peers.set_source(Some(self.address));
        tracing::info!(primary = %self.peer.name, address = self.address, ?feed, "copying");
        let ended = if feed == Feed::Dump {
            crate::reseed::run(&mut self, &mut epoch).await
        } else {
            self.copy(&mut epoch, Some(FrameReader::default())).await
        };
        self.node.peers.set_source(None);
        ended
    }

    /// Receives heartbeats and, with a `reader`, frames.
    async fn copy(
        &mut self,
        epoch: &mut watch::Receiver<u64>,
        mut reader: Option<FrameReader>,
    ) -> Result<Ended, Status> {
        let patience = self.node.options.peer_timeout;
        let mut ticks = interval(self.node.options.heartbeat_interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let landed = Arc::new(CommitMailbox::new(self.node.engine.status().log_sequence));
        let mailbox = Arc::clone(&landed) as Arc<dyn Mailbox>;
        let mut durable = landed.durable.subscribe();
        let mut silent_at = Instant::now() + patience;
        let mut report = true;
        loop {
            tokio::select! {
                _ = epoch.changed() => return Ok(Ended::Again),
                permit = self.outbound.reserve(), if report => {
                    let permit = permit.map_err(|_closed| Status::unavailable("the peer closed the connection"))?;
                    permit.send(from_dialer::Message::Progress(self.node.progress()).into());
                    report = false;
                }
                _ = durable.changed() => {
                    let landed = durable.borrow_and_update().clone();
                    let sequence = landed.map_err(|error| self.rejected(&error))?;
                    self.node.peers.applied(self.address, sequence);
                    report = true;
                }
                _ = ticks.tick() => report = true,
                message = self.inbound.message(), if landed.has_room() => {
                    silent_at = Instant::now() + patience;
                    match (message?.and_then(|message| message.message), &mut reader) {
                        (Some(to_dialer::Message::Progress(progress)), _) => self.heard(progress),
                        (Some(to_dialer::Message::Frames(frames)), Some(reader)) => {
                            let frames = reader.push(&frames.bytes);
                            let frames = frames.map_err(|bad| Status::data_loss(bad.to_string()))?;
                            landed.waiting.fetch_add(1, Ordering::SeqCst);
                            let queued = self.node.engine.copy(frames, &mailbox, 0);
                            queued.map_err(|error| self.rejected(&error))?;
                        }
                        (Some(_), _) => return Err(Status::invalid_argument("unexpected message")),
                        (None, _) => return Err(Status::unavailable("the peer closed the connection")),
                    }
                }
                () = sleep_until(silent_at) => {
                    return Err(Status::deadline_exceeded("the peer was silent for too long"));
                }
            }
        }
    }

    fn heard(&self, progress: Progress) {
        self.node.peers.heard(self.address, progress);
        self.node.peers.applied(self.address, self.node.engine.status().log_sequence);
    }

    /// Handles rejected frames. If they do not fit the log, the next session has to send a dump.
    fn rejected(&self, error: &Error) -> Status {
        if let Error::FrameUnfit { .. } = error {
            tracing::error!(%error, primary = %self.peer.name, "the data of this standby differs from its primary's and is copied again");
            self.node.set_diverged(true);
        }
        unavailable(error)
    }
}

/// Receives the writer's responses.
struct CommitMailbox {
    durable: watch::Sender<Result<u64, Error>>,
    /// Messages without a response.
    waiting: AtomicUsize,
}

impl CommitMailbox {
    fn new(sequence: u64) -> Self {
        Self { durable: watch::Sender::new(Ok(sequence)), waiting: AtomicUsize::new(0) }
    }

    fn has_room(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) < WAITING_MAX
    }
}

impl Mailbox for CommitMailbox {
    fn deliver(&self, responses: Vec<Completion>) {
        self.waiting.fetch_sub(responses.len(), Ordering::SeqCst);
        for Completion { result, .. } in responses {
            // Keep the first error: it causes the following ones.
            self.durable.send_if_modified(|durable| {
                if durable.is_err() {
                    return false;
                }
                match result {
                    Ok(Outcome::Copied { sequence }) => *durable = Ok(sequence),
                    Ok(_) => {}
                    Err(error) => *durable = Err(error),
                }
                true
            });
        }
    }
}
