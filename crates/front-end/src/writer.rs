//! Orders all writes of one term.
//!
//! It takes all waiting requests, evaluates them one after the other on one snapshot, and writes the
//! result in one batch. Responses follow the batch, so a client never learns of a write that may be
//! lost. Before each batch the writer reads the head: with another term it ends.

use std::collections::VecDeque;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decube_engine::{Error as CommandError, Revision};
use decube_key_value::Error as EngineError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::commands::{Reply, Request};
use crate::draft::Draft;
use crate::error::Error;
use crate::feed::Feed;
use crate::leases::Leases;
use crate::seat::{self, Candidate};
use crate::snapshot::Storage;
use crate::txn::Stop;
use crate::values::Head;

/// Requests in one batch.
const GROUP_MAX: usize = 4_096;

/// A batch ends when its changes have this size.
const GROUP_BYTES_MAX: usize = 2 << 20;

/// How often expired leases are ended.
const LEASE_INTERVAL: Duration = Duration::from_millis(250);

/// Each expiry takes two round trips, for which the requests of its group wait.
const EXPIRIES_PER_GROUP_MAX: usize = 64;
const EXPIRY_BACKLOG_INTERVAL: Duration = Duration::from_millis(10);

/// Attempts to write a group whose batch the engine undoes or finds in conflict.
const ATTEMPTS_MAX: u32 = 5;

/// Attempts to learn whether a batch was written.
const QUESTIONS: u32 = 20;
const QUESTION_DELAY: Duration = Duration::from_millis(500);

/// A request that waits for its response. Nobody waits for the writer's own requests.
pub(crate) struct Queued {
    pub(crate) request: Request,
    pub(crate) responder: Option<oneshot::Sender<Result<Reply, Error>>>,
}

impl Queued {
    fn respond(self, result: Result<Reply, Error>) {
        if let Some(responder) = self.responder {
            // The client may have gone.
            drop(responder.send(result));
        }
    }
}

/// The state of a server while it is the leader.
#[expect(clippy::struct_field_names, reason = "a term has a number of this name")]
pub(crate) struct Term {
    pub(crate) term: u64,
    pub(crate) queue: mpsc::Sender<Queued>,
    pub(crate) feed: Arc<Feed>,
    /// The last compaction whose versions are removed.
    pub(crate) compacted: watch::Receiver<Revision>,
}

/// The leader's task that evaluates and commits commands in groups.
pub(crate) struct Writer {
    storage: Storage,
    term: u64,
    feed: Arc<Feed>,
    leases: Arc<Leases>,
    waiting: VecDeque<Queued>,
    /// The batches in a row that had to be evaluated again.
    conflicts: u32,
}

/// The writer ends: another term began, or has to.
struct Ended;

impl Writer {
    /// Begins the term of a head that was just written.
    pub(crate) async fn begin(storage: Storage, head: &Head) -> Result<Self, Error> {
        let leases = Leases::new(seat::leases(&storage).await?);
        Ok(Self {
            storage,
            term: head.term,
            feed: Arc::new(Feed::new(head)),
            leases: Arc::new(leases),
            waiting: VecDeque::new(),
            conflicts: 0,
        })
    }

    pub(crate) fn feed(&self) -> &Arc<Feed> {
        &self.feed
    }

    /// Serves the queue until another server writes, or until `stop`. Then it gives up the seat.
    ///
    /// Leadership is renewed during slow batches too. Neither work is cancelled: the outcome of its
    /// batch would be unknown.
    pub(crate) async fn run(
        self,
        queue: mpsc::Receiver<Queued>,
        candidate: &Candidate,
        stop: watch::Receiver<bool>,
    ) {
        let term = self.term;
        let (ending, ended) = watch::channel(false);
        let serving = async {
            self.serve(queue, stop, ended.clone()).await;
            ending.send_replace(true);
        };
        let holding = async {
            candidate.hold(term, stopped(&mut ended.clone())).await;
            ending.send_replace(true);
        };
        tokio::join!(serving, holding);
    }

    async fn serve(
        mut self,
        mut queue: mpsc::Receiver<Queued>,
        mut stop: watch::Receiver<bool>,
        mut lost: watch::Receiver<bool>,
    ) {
        let mut lease_timer = interval(LEASE_INTERVAL);
        lease_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = stopped(&mut stop) => return,
                () = stopped(&mut lost) => return,
                _ = lease_timer.tick() => {
                    let expired = self.leases.expired(EXPIRIES_PER_GROUP_MAX);
                    if expired.len() == EXPIRIES_PER_GROUP_MAX {
                        lease_timer.reset_after(EXPIRY_BACKLOG_INTERVAL);
                    }
                    let expired = expired.into_iter().map(Request::Expire);
                    self.waiting.extend(expired.map(|request| Queued { request, responder: None }));
                }
                Some(queued) = queue.recv() => self.waiting.push_back(queued),
            }
            self.waiting.extend(iter::from_fn(|| queue.try_recv().ok()).take(GROUP_MAX));
            while !self.waiting.is_empty() {
                let begun = Instant::now();
                if let Err(Ended) = self.write_group().await {
                    self.reject_all(&Error::NotLeader);
                    return;
                }
                self.leases.exclude_wait(begun);
            }
        }
    }

    /// Evaluates and commits waiting requests, and responds to them.
    async fn write_group(&mut self) -> Result<(), Ended> {
        let needed = self.waiting.iter().take(GROUP_MAX).flat_map(|queued| queued.request.keys());
        let mut needed: Vec<Bytes> = needed.collect();
        needed.sort_unstable();
        needed.dedup();
        let mut draft = match Draft::with(&self.storage, &self.leases, needed).await {
            Ok(draft) => draft,
            Err(error) => {
                self.reject_all(&error);
                return Ok(());
            }
        };
        if draft.head.term != self.term {
            return Err(Ended);
        }
        let mut evaluated = Vec::new();
        while evaluated.len() < GROUP_MAX
            && draft.size_bytes < GROUP_BYTES_MAX
            && let Some(queued) = self.waiting.pop_front()
        {
            match draft.evaluate(&queued.request).await {
                Ok(reply) => evaluated.push((queued, Ok(reply))),
                Err(Stop::Failed(Error::Rejected(rejection))) => {
                    evaluated.push((queued, Err(rejection)));
                }
                Err(Stop::Later) => {
                    self.waiting.push_front(queued);
                    break;
                }
                // Nothing of the group is written.
                Err(Stop::Failed(error)) => {
                    queued.respond(Err(error.clone()));
                    reject(evaluated, &error);
                    return Ok(());
                }
            }
        }
        let committed = self.commit(&mut draft).await;
        let is_conflict = matches!(committed, Err(Error::NotLeader));
        self.conflicts = if is_conflict { (self.conflicts + 1) % ATTEMPTS_MAX } else { 0 };
        match committed {
            Ok(()) => {
                for (queued, result) in evaluated {
                    queued.respond(result.map_err(Error::Rejected));
                }
            }
            // The next snapshot shows the other writer, or allows another attempt.
            Err(Error::NotLeader) if self.conflicts > 0 => {
                for (queued, _) in evaluated.into_iter().rev() {
                    self.waiting.push_front(queued);
                }
            }
            // The feed and the leases may miss a batch. Another term begins without them.
            Err(error @ Error::Unknown { .. }) => {
                reject(evaluated, &error);
                return Err(Ended);
            }
            Err(error) => reject(evaluated, &error),
        }
        Ok(())
    }

    async fn commit(&mut self, draft: &mut Draft) -> Result<(), Error> {
        if let Some(writes) = draft.writes() {
            match self.storage.engine.commit(draft.snapshot.at, writes).await {
                Ok(_) => {}
                Err(EngineError::Conflict) => return Err(Error::NotLeader),
                Err(error @ EngineError::Unknown { .. }) => {
                    self.check_outcome(&draft.head, error.into()).await?;
                }
                Err(error) => return Err(error.into()),
            }
            self.feed.publish(&draft.head, std::mem::take(&mut draft.changes));
        }
        draft.leases.publish();
        Ok(())
    }

    /// Determines whether a batch was written. Returns `unknown` if that is impossible.
    async fn check_outcome(&self, written: &Head, unknown: Error) -> Result<(), Error> {
        for _ in 0..QUESTIONS {
            match self.storage.snapshot().await {
                Ok(now) if now.head.term != self.term => return Err(unknown),
                Ok(now) if now.head.batch >= written.batch => return Ok(()),
                Ok(_) => return Err(Error::NotLeader),
                Err(error) => tracing::debug!(%error, "it is still unknown what was written"),
            }
            sleep(QUESTION_DELAY).await;
        }
        Err(unknown)
    }

    fn reject_all(&mut self, error: &Error) {
        for queued in self.waiting.drain(..) {
            queued.respond(Err(error.clone()));
        }
    }
}

/// Waits until the server stops.
pub(crate) async fn stopped(stop: &mut watch::Receiver<bool>) {
    // It fails if nobody can stop the server any more, which means the same.
    drop(stop.wait_for(|stop| *stop).await);
}

fn reject(group: Vec<(Queued, Result<Reply, CommandError>)>, error: &Error) {
    for (queued, _) in group {
        queued.respond(Err(error.clone()));
    }
}
