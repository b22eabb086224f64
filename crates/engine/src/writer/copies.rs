//! Applying frames of the primary's log to a standby's state, unchanged and in order.

use std::collections::VecDeque;
use std::time::Duration;

use super::Effects;
use crate::entry::Entry;
use crate::error::Error;
use crate::format::CopiedFrame;
use crate::state::State;
use crate::types::Outcome;

/// Frames applied before readers may take the lock.
const SLICE_FRAMES: usize = 256;

/// Frames that have yet to be applied.
#[derive(Debug)]
pub(crate) struct Copies {
    waiting: VecDeque<CopiedFrame>,
}

/// The result of applying some frames.
pub(crate) enum Applied {
    /// All frames are applied, or the next one is rejected.
    Done(Result<Outcome, Error>),
    /// Readers should get the lock before the next frame.
    More,
    /// The next frame requires that earlier ones are published first.
    Later,
}

/// The state that frames are applied to.
pub(crate) struct Target<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) term: u64,
    /// The time of the `LeaseClock`.
    pub(crate) now: Duration,
    pub(crate) effects: &'a mut Effects,
}

impl Copies {
    pub(crate) fn new(frames: Vec<CopiedFrame>) -> Self {
        Self { waiting: frames.into() }
    }

    /// Applies some frames, and passes those to `logged` that must be logged.
    pub(crate) fn apply(
        &mut self,
        target: &mut Target<'_>,
        mut logged: impl FnMut(CopiedFrame),
    ) -> Applied {
        for _ in 0..SLICE_FRAMES {
            let next = target.state.sequence + 1;
            let Some(frame) = self.waiting.pop_front() else {
                return Applied::Done(Ok(Outcome::Copied { sequence: target.state.sequence }));
            };
            let sequence = frame.stamp().sequence;
            if sequence < next {
                continue;
            }
            if sequence > next {
                return Applied::Done(Err(Error::FrameGap { expected: next }));
            }
            if let Entry::LeaseGrant { id, .. } = frame.entry()
                && target.state.leases.is_ending(*id)
            {
                self.waiting.push_front(frame);
                return Applied::Later;
            }
            if let Err(reason) = target.take(&frame) {
                let reason = reason.into();
                return Applied::Done(Err(Error::FrameUnfit { sequence, reason }));
            }
            logged(frame);
        }
        Applied::More
    }
}

impl Target<'_> {
    fn take(&mut self, frame: &CopiedFrame) -> Result<(), String> {
        let stamp = frame.stamp();
        if stamp.term != self.term {
            return Err(format!(
                "its term is {}, but the log is in term {}",
                stamp.term, self.term
            ));
        }
        let entry = frame.entry();
        if !matches!(entry, Entry::Write { .. } | Entry::LeaseEnd { .. })
            && stamp.revision != self.state.revision
        {
            let (theirs, ours) = (stamp.revision.0, self.state.revision.0);
            return Err(format!("it was written at revision {theirs}, but the state is at {ours}"));
        }
        let keys = self.state.size.keys;
        self.state.apply_entry(entry, self.now)?;
        self.effects.tally.note_copied(entry, keys.saturating_sub(self.state.size.keys));
        if let Entry::Compact { revision } = entry {
            self.effects.compactions.push(*revision);
        }
        Ok(())
    }
}
