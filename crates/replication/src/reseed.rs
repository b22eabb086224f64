//! Replaces the data of a standby by a dump of its primary.
//!
//! A separate thread writes to the disk, so that the session can continue to send heartbeats. If the
//! session ends early, the thread drops the dump.

use std::pin::pin;
use std::sync::Arc;

use decube_engine::log::LogDamage;
use decube_engine::{InstallError, InstallMode, Installed, Installer, MemberRole};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tonic::Status;

use crate::node::Node;
use crate::standby::{Ended, Session};
use crate::wire::{Dump, Member, from_dialer, to_dialer};

/// Pieces that may wait for the disk.
const PIECES_WAITING: usize = 1;

/// Installs the dump. The next session continues with the frames after it.
pub(crate) async fn run(
    session: &mut Session<'_>,
    epoch: &mut watch::Receiver<u64>,
) -> Result<Ended, Status> {
    let node = Arc::clone(session.node);
    let (keeper, primary) = (Arc::clone(&node), session.peer.clone());
    let kept = node.tasks.spawn_blocking(move || save_unreplicated(&keeper, &primary));
    ended(session, kept).await??;
    let installer = node.engine.installer(InstallMode::Reseed).map_err(|error| failed(&error))?;
    // The installer belongs to the newest term at its start, the dump to the peer's term.
    if node.engine.member_role().terms.last() != session.peer.member_role().terms.last() {
        return Ok(Ended::Again);
    }
    let (pieces, coming) = mpsc::channel(PIECES_WAITING);
    let installing = node.tasks.spawn_blocking(move || install(installer, coming));
    let received = receive(session, epoch, pieces).await;
    let outcome = ended(session, installing).await?.map_err(|error| failed(&error))?;
    received?;
    let Some(position) = outcome else { return Ok(Ended::Again) };
    node.set_diverged(false);
    let (revision, sequence, term) = (position.revision.0, position.sequence, position.term);
    tracing::info!(revision, sequence, term, "this standby has a copy of its primary");
    // Other peers know the old numbers.
    node.begin_epoch();
    Ok(Ended::Again)
}

/// Saves the frames that only this member has, before the dump replaces them.
fn save_unreplicated(node: &Node, primary: &Member) -> Result<(), Status> {
    let ours = node.member();
    if ours.cluster_id != primary.cluster_id || ours.last_sequence == 0 {
        return Ok(());
    }
    let after =
        shared_up_to(&primary.member_role(), ours.log_term).unwrap_or(primary.last_sequence);
    if ours.last_sequence <= after {
        return Ok(());
    }
    let kept =
        node.engine.save_tail(after).map_err(|error| Status::unavailable(error.to_string()))?;
    for LogDamage { path, offset, reason, first, last } in kept.damaged {
        tracing::error!(
            path = %path.display(),
            offset,
            reason,
            first,
            last,
            "the log is damaged: these frames are lost, because the primary does not have them"
        );
    }
    if let Some(file) = kept.file {
        tracing::warn!(
            path = %file.path.display(),
            first = file.first,
            last = file.last,
            absent = file.absent,
            "saved frames that the primary does not have"
        );
    }
    Ok(())
}

/// The last frame that a log of this term can share with the primary's; `None` for the primary's own
/// term.
fn shared_up_to(primary: &MemberRole, log_term: u64) -> Option<u64> {
    let newest = primary.terms.last()?;
    // 0: the log ends with revisions that `ReplicateState` wrote after some frame of a primary.
    if log_term == 0 {
        return Some(newest.after_sequence);
    }
    // The end of an old term may be forgotten. Then it is better to save too many frames.
    (log_term < newest.term).then(|| primary.end_of(log_term).unwrap_or(0))
}

/// Passes the pieces to the thread, until the last one or until the session has to end.
async fn receive(
    session: &mut Session<'_>,
    epoch: &mut watch::Receiver<u64>,
    pieces: mpsc::Sender<Dump>,
) -> Result<(), Status> {
    let patience = session.node.options.peer_timeout;
    let mut ticks = interval(session.node.options.heartbeat_interval());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut silent_at = Instant::now() + patience;
    loop {
        tokio::select! {
            _ = epoch.changed() => return Ok(()),
            _ = ticks.tick() => beat(session),
            message = session.inbound.message() => {
                match message?.and_then(|message| message.message) {
                    // The sequence numbers here may belong to another history.
                    Some(to_dialer::Message::Progress(progress)) => {
                        session.node.peers.heard(session.address, progress);
                    }
                    Some(to_dialer::Message::Dump(dump)) => {
                        let end = dump.end;
                        let sent = with_heartbeats(session, pieces.send(dump)).await;
                        // The thread has ended and returns the reason.
                        if end || sent.is_err() {
                            return Ok(());
                        }
                    }
                    Some(_) => return Err(Status::invalid_argument("unexpected message")),
                    None => return Err(Status::unavailable("the peer closed the connection")),
                }
                // The peer was not read while the disk was slow.
                silent_at = Instant::now() + patience;
            }
            () = sleep_until(silent_at) => {
                return Err(Status::deadline_exceeded("the peer was silent for too long"));
            }
        }
    }
}

/// Runs on its own thread. `None` if the dump is incomplete.
fn install(
    mut installer: Installer,
    mut coming: mpsc::Receiver<Dump>,
) -> Result<Option<Installed>, InstallError> {
    while let Some(dump) = coming.blocking_recv() {
        installer.push(&dump.bytes)?;
        if dump.end {
            return installer.commit().map(Some);
        }
    }
    Ok(None)
}

async fn ended<T>(session: &Session<'_>, thread: JoinHandle<T>) -> Result<T, Status> {
    let ended = with_heartbeats(session, thread).await;
    ended.map_err(|error| Status::internal(error.to_string()))
}

/// Sends heartbeats while it waits for a slow operation.
async fn with_heartbeats<T>(session: &Session<'_>, slow: impl Future<Output = T>) -> T {
    let mut ticks = interval(session.node.options.heartbeat_interval());
    let mut slow = pin!(slow);
    loop {
        tokio::select! {
            done = &mut slow => return done,
            _ = ticks.tick() => beat(session),
        }
    }
}

fn beat(session: &Session<'_>) {
    let progress = session.node.progress();
    // If the channel is full, another heartbeat is waiting in it.
    drop(session.outbound.try_send(from_dialer::Message::Progress(progress).into()));
}

fn failed(error: &InstallError) -> Status {
    Status::unavailable(error.to_string())
}
