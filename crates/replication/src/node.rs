//! The state that all sessions of a member share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use decube_engine::{Engine, Error, MemberRole, Role};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Code, Status};

use crate::conflict::Conflicts;
use crate::options::{Addresses, ReplicationOptions};
use crate::peers::Peers;
use crate::rejections::Rejections;
use crate::takeover::last_write;
use crate::token::Token;
use crate::wire::{Member, Progress};

/// The replication state of this member.
pub(crate) struct Node {
    pub(crate) engine: Engine,
    pub(crate) options: ReplicationOptions,
    /// Where peers and clients reach it.
    pub(crate) addresses: Mutex<Addresses>,
    pub(crate) token: Option<Token>,
    pub(crate) peers: Peers,
    pub(crate) conflicts: Conflicts,
    /// Raised when the role or the term changes, which ends all existing sessions.
    epoch: watch::Sender<u64>,
    /// Whether a session feeds this member. Only one may.
    fed: AtomicBool,
    /// The data here does not match the primary's log.
    diverged: AtomicBool,
    /// Signalled when a member dials: then it is probably reachable.
    pub(crate) knocked: Notify,
    pub(crate) rejections: Rejections,
    pub(crate) tasks: TaskTracker,
    pub(crate) stopping: CancellationToken,
}

impl Node {
    pub(crate) fn new(engine: Engine, options: ReplicationOptions) -> Self {
        Self {
            token: options.token.as_deref().map(Token::new),
            peers: Peers::new(&options, last_write(&engine)),
            conflicts: Conflicts::new(options.retry_interval),
            engine,
            addresses: Mutex::new(options.addresses.clone()),
            options,
            epoch: watch::Sender::new(0),
            fed: AtomicBool::new(false),
            diverged: AtomicBool::new(false),
            knocked: Notify::new(),
            rejections: Rejections::default(),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        }
    }

    /// This member as it introduces itself to others.
    pub(crate) fn member(&self) -> Member {
        let status = self.engine.status();
        let addresses = self.addresses.lock().clone();
        let mut member = Member {
            cluster_id: status.cluster_id,
            member_id: status.member_id,
            name: self.options.name.clone(),
            log_term: self.engine.log_term(),
            last_sequence: status.log_sequence,
            revision: status.revision.0,
            replication_address: addresses.replication,
            rest_address: addresses.rest,
            grpc_address: addresses.grpc,
            etcd_address: addresses.etcd,
            ..Member::default()
        };
        member.set_member_role(&self.engine.member_role());
        member
    }

    pub(crate) fn progress(&self) -> Progress {
        let status = self.engine.status();
        Progress { sequence: status.log_sequence, revision: status.revision.0 }
    }

    /// Changes when the facts that a session began with no longer hold.
    pub(crate) fn epoch(&self) -> watch::Receiver<u64> {
        self.epoch.subscribe()
    }

    /// Ends all sessions; members dial again.
    pub(crate) fn begin_epoch(&self) {
        self.conflicts.forget();
        self.epoch.send_modify(|epoch| *epoch += 1);
        self.options.notify.notify();
    }

    /// Compares this member with another one. If the other knows a higher term, this one is a standby
    /// when this returns, durably. Rejects a member whose role or data contradicts this one's.
    pub(crate) fn meet(&self, other: &Member) -> Result<(), Status> {
        let met = self.compare(other);
        match &met {
            Ok(()) => self.conflicts.settle(other),
            Err(rejection) if rejection.code() == Code::FailedPrecondition => {
                // Only a primary can be in conflict: a foreign standby changes nothing.
                if other.member_role().role == Role::Primary {
                    self.conflicts.record(other, rejection.message());
                } else {
                    self.conflicts.end(other);
                }
            }
            Err(_) => {}
        }
        met
    }

    fn compare(&self, other: &Member) -> Result<(), Status> {
        let relation = relation(&self.member(), other)?;
        let theirs = other.member_role();
        let before = self.engine.member_role();
        let stepped_down = block_in_place(|| match relation {
            Relation::SameCluster => self.engine.learn_terms(&theirs.terms),
            Relation::Joins => self.engine.adopt_terms(&theirs.terms).map(|_joins| false),
            Relation::Unrelated => Ok(false),
        });
        let stepped_down = stepped_down.map_err(|error| unavailable(&error))?;
        let member_role = self.engine.member_role();
        if member_role != before {
            if stepped_down {
                self.peers.stepped_down();
                tracing::warn!(
                    term = member_role.term(),
                    peer = %other.name,
                    "a peer has a higher term: this server is a standby now"
                );
            }
            self.begin_epoch();
        }
        let same_term = relation == Relation::SameCluster && theirs.term() == member_role.term();
        if same_term
            && (theirs.raised_by() != member_role.raised_by() || both_lead(&theirs, &member_role))
        {
            return Err(Status::failed_precondition(format!(
                "two servers were made the primary in term {}: {:016x} and {:016x}; demote the one \
                 to keep, and promote it again",
                member_role.term(),
                member_role.raised_by(),
                theirs.raised_by()
            )));
        }
        Ok(())
    }

    /// Why this member and another primary reject each other. A standby that a primary feeds is not
    /// concerned by another one.
    pub(crate) fn conflict(&self) -> Option<String> {
        self.conflicts.reason().filter(|_| !self.is_fed())
    }

    /// Makes the caller's session the one that feeds this member; `None` while another one does.
    pub(crate) fn begin_feed(self: &Arc<Self>) -> Option<FeedPermit> {
        let free = !self.fed.swap(true, Ordering::SeqCst);
        free.then(|| FeedPermit(Arc::clone(self)))
    }

    pub(crate) fn is_fed(&self) -> bool {
        self.fed.load(Ordering::SeqCst)
    }

    pub(crate) fn is_diverged(&self) -> bool {
        self.diverged.load(Ordering::SeqCst)
    }

    pub(crate) fn set_diverged(&self, diverged: bool) {
        self.diverged.store(diverged, Ordering::SeqCst);
    }
}

/// The exclusive right to receive a primary's data, until dropped.
pub(crate) struct FeedPermit(Arc<Node>);

impl Drop for FeedPermit {
    fn drop(&mut self) {
        self.0.fed.store(false, Ordering::SeqCst);
    }
}

/// How another member's terms apply to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Relation {
    /// The higher ones hold.
    SameCluster,
    /// This member is empty and the other one will seed it: its terms hold.
    Joins,
    /// One of them is empty, so neither concerns the other.
    Unrelated,
}

/// Members of two clusters cannot replicate, but an empty standby can join a primary's cluster.
fn relation(ours: &Member, other: &Member) -> Result<Relation, Status> {
    let empty =
        |member: &Member| member.last_sequence == 0 && member.member_role().role == Role::Standby;
    if ours.cluster_id == other.cluster_id {
        return Ok(Relation::SameCluster);
    }
    if empty(ours) && other.member_role().role == Role::Primary {
        return Ok(Relation::Joins);
    }
    if empty(ours) || empty(other) {
        return Ok(Relation::Unrelated);
    }
    // Either one may have the only copy of its data, so this suggests no deletion.
    let clusters = format!(
        "{} belongs to cluster {:016x}, {} to {:016x}; choose the data to keep",
        ours.name, ours.cluster_id, other.name, other.cluster_id
    );
    Err(Status::failed_precondition(if both_lead(&ours.member_role(), &other.member_role()) {
        format!("two primaries with different data: {clusters}")
    } else {
        clusters
    }))
}

fn both_lead(one: &MemberRole, other: &MemberRole) -> bool {
    one.role == Role::Primary && other.role == Role::Primary
}

pub(crate) fn unavailable(error: &Error) -> Status {
    Status::unavailable(error.to_string())
}
