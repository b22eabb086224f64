//! The writer: the only thread that changes the store, with group commit.
//!
//! It takes all waiting commands, evaluates them in order above the published revision, logs the
//! changes with one write and one `fdatasync`, publishes them, and then responds. An IO error or a
//! panic latches the store: queued and later commands are rejected, but reads continue.

mod auth;
mod copies;
mod effects;
mod evaluate;
mod queue;
mod replace_state;
mod responses;
mod sizes;
mod stopwatch;
mod tally;
mod weight;

pub(crate) use copies::Copies;
pub(crate) use queue::{Queue, Queued, Reply, Work};

use std::any::Any;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use self::copies::{Applied, Target};
use self::effects::Effects;
use self::evaluate::{Evaluated, Evaluator};
use self::responses::PendingResponses;
use self::stopwatch::Stopwatch;
use crate::checkpointer::CheckpointRequest;
use crate::dump::{Extent, Walk};
use crate::entry::Entry;
use crate::error::Error;
use crate::format::CopiedFrame;
use crate::log::Log;
use crate::options::Options;
use crate::role::Role;
use crate::state::State;
use crate::store::Core;
use crate::types::Outcome;

/// Commands evaluated before readers may take the lock.
const SLICE_COMMANDS: usize = 128;

/// A group with a larger log is committed before the next slice is evaluated.
const GROUP_LOG_BYTES: usize = 8 << 20;

pub(crate) struct Writer {
    core: Arc<Core>,
    log: Option<Log>,
    evaluator: Evaluator,
    batch_commands_max: usize,
    /// The responses of the group that is being committed.
    responses: PendingResponses,
    effects: Effects,
}

/// A change for the log.
enum Logged {
    Entry(Entry),
    Copy(CopiedFrame),
}

enum Step {
    Done(Result<Outcome, Error>),
    /// The slice ends here. The work continues in the next one.
    More,
    /// The group ends before this work.
    Later,
}

impl Writer {
    pub(crate) fn new(core: Arc<Core>, log: Option<Log>, options: &Options) -> Self {
        let member_id = core.ids().member_id;
        Self {
            core,
            log,
            evaluator: Evaluator::new(options, member_id),
            batch_commands_max: options.batch_commands_max.max(1),
            responses: PendingResponses::default(),
            effects: Effects::default(),
        }
    }

    /// The writer thread's main loop. It ends when the queue is closed and empty.
    pub(crate) fn run(mut self) {
        let mut batch = VecDeque::new();
        loop {
            match self.core.queue.take(&mut batch, self.batch_commands_max) {
                Ok(()) => {}
                // As after a crash: the state in memory may be inconsistent, but the log is not.
                Err(Error::Latched { .. }) => return,
                Err(_closed) => break,
            }
            let committed = catch_unwind(AssertUnwindSafe(|| self.commit_all(&mut batch)));
            if let Err(error) = committed.unwrap_or_else(|panic| Err(latched_by(&*panic))) {
                self.latch(&error, &mut batch);
                return;
            }
        }
        let last = self.last_checkpoint();
        match self.log.take().map(Log::close) {
            Some(Err(error)) => self.latch(&error, &mut batch),
            _ => {
                if let Some(request) = last {
                    self.core.checkpointer.start_last(request);
                }
            }
        }
    }

    /// Executes a batch in as few groups as possible. An empty batch only checks whether a
    /// checkpoint is due.
    fn commit_all(&mut self, batch: &mut VecDeque<Queued>) -> Result<(), Error> {
        while !batch.is_empty() {
            // Another thread may have latched the store after this work was queued.
            if let Err(latched @ Error::Latched { .. }) = self.core.queue.check_open() {
                return Err(latched);
            }
            self.set_role(batch)?;
            self.replace_state(batch)?;
            let begun = self.core.clock.monotonic();
            self.evaluator.lease_time = self.core.lease_clock.now();
            self.evaluator.wall = self.core.clock.wall();
            while !batch.is_empty() && self.evaluate_slice(batch)? {}
            if let Some(log) = &mut self.log {
                log.commit()?;
            }
            self.publish();
            self.time_commit(begun);
            self.core.lease_clock.exclude_wait(self.evaluator.lease_time);
            self.core.hub.published();
            self.core.followers.wake();
            self.responses.deliver().map_err(|panic| latched_by(&*panic))?;
        }
        self.start_checkpoint_if_due();
        Ok(())
    }

    /// Evaluates some work and appends the changes to the log. Returns false if the group must be
    /// published first. It checks for an interrupted change with the lock held, because the thread
    /// that panicked reports it to the queue slightly later.
    fn evaluate_slice(&mut self, batch: &mut VecDeque<Queued>) -> Result<bool, Error> {
        let mut logged = Vec::new();
        let core = Arc::clone(&self.core);
        let mut state = core.state.write();
        if state.is_half_done() {
            let reason = "a panic interrupted a change of the store".into();
            return Err(Error::Latched { reason });
        }
        let go_on = state.change(|state| self.evaluate_some(state, batch, &mut logged));
        let unwritten = state.values.take_unwritten();
        drop(state);
        unwritten.map_or(Ok(()), |unwritten| core.write_values(unwritten))?;
        let Some(log) = &mut self.log else { return Ok(go_on) };
        for logged in &logged {
            match logged {
                Logged::Entry(entry) => {
                    log.append(entry, self.evaluator.wall).map_err(rejected_by_log)?;
                }
                Logged::Copy(frame) => log.append_copy(frame)?,
            }
        }
        Ok(go_on && log.buffered_bytes() < GROUP_LOG_BYTES)
    }

    /// Evaluates commands against the state, before they are logged.
    fn evaluate_some(
        &mut self,
        state: &mut State,
        batch: &mut VecDeque<Queued>,
        logged: &mut Vec<Logged>,
    ) -> bool {
        let core = Arc::clone(&self.core);
        let mut stopwatch = Stopwatch::start(&core);
        for _ in 0..SLICE_COMMANDS {
            // The work stays in the queue while it is evaluated, so that a panic does not lose its
            // reply.
            let Some(queued) = batch.front_mut() else { break };
            // The next copied frame can only be checked after this change is logged.
            let parts = matches!(queued.work, Work::CopyRevision(..));
            let kind = stopwatch::kind_of(&queued.work);
            match self.step(state, &mut queued.work, logged) {
                Step::Done(result) => {
                    stopwatch.lap(kind, result.is_ok());
                    let reply = batch.pop_front().and_then(|queued| queued.reply);
                    self.responses.push(reply, result);
                    if parts {
                        break;
                    }
                }
                Step::More => break,
                Step::Later => return false,
            }
        }
        true
    }

    fn is_standby(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.member_role().role == Role::Standby)
    }

    fn step(&mut self, state: &mut State, work: &mut Work, logged: &mut Vec<Logged>) -> Step {
        let writes = self.core.takes_writes();
        match work {
            Work::Command(..) if !writes => Step::Done(Err(Error::NotPrimary)),
            // The primary ends the leases, and its log contains that.
            Work::Expire(id) if !writes => {
                self.effects.expiries.push((*id, None));
                Step::Done(Ok(Outcome::Ignored))
            }
            Work::Copy(copies) => {
                let Some(log) = &self.log else { return Step::Done(Err(Error::NoLog)) };
                if log.member_role().role != Role::Standby {
                    return Step::Done(Err(Error::NotStandby));
                }
                let (now, term) = (self.evaluator.lease_time, log.term());
                let mut target = Target { state, term, now, effects: &mut self.effects };
                match copies.apply(&mut target, |frame| logged.push(Logged::Copy(frame))) {
                    Applied::Done(result) => Step::Done(result),
                    Applied::More => Step::More,
                    Applied::Later => Step::Later,
                }
            }
            Work::CopyRevision(..) if !self.is_standby() => Step::Done(Err(Error::NotStandby)),
            Work::SetRole(_) | Work::Install(_) => Step::Later,
            Work::Barrier => Step::Done(Ok(Outcome::Reached)),
            _ => {
                let keys = state.size.keys;
                match self.evaluator.evaluate(state, work) {
                    Evaluated::Done(result, entry) => {
                        self.effects.note(work, entry.as_ref(), state);
                        if let Ok(outcome) = &result {
                            let keys_removed = keys.saturating_sub(state.size.keys);
                            self.effects.tally.note(work, outcome, entry.as_ref(), keys_removed);
                        }
                        logged.extend(entry.map(Logged::Entry));
                        Step::Done(result)
                    }
                    Evaluated::Later => Step::Later,
                }
            }
        }
    }

    /// Changes the member's role if that is next. No commit is in progress.
    fn set_role(&mut self, batch: &mut VecDeque<Queued>) -> Result<(), Error> {
        while let Some(Queued { work: Work::SetRole(member_role), .. }) = batch.front() {
            let result = match &mut self.log {
                Some(log) => {
                    log.set_role(member_role)?;
                    self.core.set_role(member_role);
                    Ok(Outcome::RoleChanged)
                }
                None => Err(Error::NoLog),
            };
            let reply = batch.pop_front().and_then(|queued| queued.reply);
            self.responses.push(reply, result);
        }
        Ok(())
    }

    fn publish(&mut self) {
        let compacted = self.core.publish(self.log.as_ref().map(Log::term));
        if let Some(log) = &self.log {
            self.core.counters.log_bytes.store(log.bytes_written(), Ordering::Relaxed);
        }
        std::mem::take(&mut self.effects).publish(&self.core, compacted);
    }

    /// A group without log entries says nothing about the disk.
    fn time_commit(&mut self, begun: Duration) {
        let meters = &self.core.meters;
        if let Some(log) = &mut self.log {
            let Some(times) = log.take_commit_times() else { return };
            meters.log_write.observe_time(times.write);
            meters.log_sync.observe_time(times.sync);
        }
        meters.commit.observe_time(self.core.clock.monotonic().saturating_sub(begun));
    }

    fn start_checkpoint_if_due(&self) {
        if let Some(request) = self.checkpoint_if(Log::checkpoint_due) {
            self.core.checkpointer.start(request);
        }
    }

    /// The final checkpoint, if it makes the next start noticeably faster.
    fn last_checkpoint(&self) -> Option<CheckpointRequest> {
        let request = self.checkpoint_if(Log::checkpoint_saves_time)?;
        Some(CheckpointRequest { writer: request.writer.hurry(), ..request })
    }

    /// Begins a checkpoint if `predicate` returns true for the approximate size of the state.
    fn checkpoint_if(&self, predicate: fn(&Log, u64) -> bool) -> Option<CheckpointRequest> {
        let log = self.log.as_ref()?;
        let state = self.core.state.read();
        if state.values.are_in_files() {
            log.note_size(state.size.bytes as u64);
        }
        if !predicate(log, state.checkpoint_bytes()) {
            return None;
        }
        // If too many dumps are open, the checkpoint is due again later.
        let walk = Walk::begin(&self.core, &state, Extent::History).ok()?;
        let unfinished = state.values.unfinished();
        drop(state);
        Some(CheckpointRequest { writer: log.begin_checkpoint(*walk.head()), walk, unfinished })
    }

    /// Rejects all work that is evaluated but unpublished, taken, or queued.
    fn latch(&mut self, error: &Error, batch: &mut VecDeque<Queued>) {
        self.core.queue.reject(error.clone());
        let meters = &self.core.meters;
        meters.fail(self.responses.reject(error));
        loop {
            for queued in batch.drain(..) {
                meters.fail(u64::from(queued.reply.is_some()));
                self.responses.push(queued.reply, Err(error.clone()));
            }
            // A panic in a mailbox must not stop the others.
            drop(self.responses.deliver());
            if self.core.queue.take(batch, usize::MAX).is_err() {
                return;
            }
        }
    }
}

/// The state already contains the rejected change, so the store must stop.
fn rejected_by_log(error: Error) -> Error {
    match error {
        Error::Latched { .. } => error,
        other => Error::Latched { reason: format!("the log refused an entry: {other}").into() },
    }
}

fn latched_by(panic: &(dyn Any + Send)) -> Error {
    Error::latched_by_panic("writer", panic)
}
