//! The store as a member of a cluster: its role, and copying the primary's log.

use std::path::PathBuf;
use std::sync::Arc;

use crate::engine::Engine;
use crate::error::{Error, InstallError, IoFailure};
use crate::format::CopiedFrame;
use crate::log::{FollowError, SavedTail};
use crate::mailbox::Mailbox;
use crate::role::{MemberRole, Role, TermStart};
use crate::txn::check_txn;
use crate::types::{Revision, TxnRequest};
use crate::writer::{Copies, Queued, Work};

impl Engine {
    /// Whether this member accepts commands. A standby does not.
    #[must_use]
    pub fn takes_writes(&self) -> bool {
        self.core().takes_writes()
    }

    /// The member's role and the terms that it knows.
    #[must_use]
    pub fn member_role(&self) -> MemberRole {
        self.core().member_role()
    }

    /// Sets the role at the first start with peers, durably. Has no effect if the member already
    /// has a role.
    pub fn assign_role(&self, role: Role) -> Result<(), Error> {
        if !self.has_log() {
            return Err(Error::NoLog);
        }
        let _changing = self.core().changing.lock();
        let member_role = self.member_role();
        if member_role.role == Role::Standalone && role != Role::Standalone {
            self.ask(Work::SetRole(MemberRole { role, ..member_role }))?;
        }
        Ok(())
    }

    /// Queues frames of the primary's log. The mailbox receives [`crate::Outcome::Copied`] under
    /// `ticket` when all of them are durable here. Frames that are already here are ignored. The
    /// response may be [`Error::FrameGap`], [`Error::FrameUnfit`] or [`Error::NotStandby`]; frames
    /// before the rejected one are kept.
    pub fn copy(
        &self,
        frames: Vec<CopiedFrame>,
        mailbox: &Arc<dyn Mailbox>,
        ticket: u64,
    ) -> Result<(), Error> {
        let reply = Some((Arc::clone(mailbox), ticket));
        self.core().queue.put(Queued { work: Work::Copy(Copies::new(frames)), reply })
    }

    /// Applies one revision of the primary that arrives as writes instead of as a frame, and
    /// returns the current revision. A revision that is already here is ignored. The frame that
    /// this member logs is its own, so its log is no longer a copy and has no term
    /// ([`Engine::log_term`] is 0): the next feed must begin with a dump.
    ///
    /// Fails with [`Error::NotStandby`], [`Error::RevisionGap`], or the error of the writes.
    pub fn copy_revision(&self, revision: Revision, txn: TxnRequest) -> Result<Revision, Error> {
        check_txn(&txn, usize::MAX)?;
        self.ask(Work::CopyRevision(revision, txn))?;
        Ok(self.revision())
    }

    /// Adopts the terms that another member reports. If they are newer than the known ones, they
    /// are durable when this returns, and a primary has become a standby. Returns whether a primary
    /// stepped down.
    pub fn learn_terms(&self, terms: &[TermStart]) -> Result<bool, Error> {
        // Usually the terms are known, and the lock is not needed.
        if self.member_role().after_learning(terms).is_none() {
            return Ok(false);
        }
        let _changing = self.core().changing.lock();
        let before = self.member_role();
        let Some(met) = before.after_learning(terms) else { return Ok(false) };
        let stepped_down = before.role == Role::Primary;
        if stepped_down {
            self.core().close_gate();
        }
        self.ask(Work::SetRole(met))?;
        Ok(stepped_down)
    }

    /// Adopts the terms of the cluster whose primary is about to seed this empty standby, durably,
    /// even if higher terms are known from elsewhere. Returns whether the terms changed.
    pub fn adopt_terms(&self, terms: &[TermStart]) -> Result<bool, Error> {
        let _changing = self.core().changing.lock();
        let before = self.member_role();
        let empty = before.role == Role::Standby && self.status().log_sequence == 0;
        if !empty || before.terms == terms {
            return Ok(false);
        }
        self.ask(Work::SetRole(MemberRole { role: Role::Standby, terms: terms.to_vec() }))?;
        Ok(true)
    }

    /// Stops accepting writes, but keeps the role: standbys receive the rest of the log, which no
    /// longer grows when this returns. [`Engine::demote`], [`Engine::promote`] or a restart end
    /// this state.
    pub fn stop_writes(&self) {
        self.core().close_gate();
        // A closed or latched store has no writes to wait for.
        drop(self.ask(Work::Barrier));
    }

    /// Makes this member a standby, durably. Has no effect on a standby.
    pub fn demote(&self) -> Result<(), Error> {
        if !self.has_log() {
            return Err(Error::NoLog);
        }
        let _changing = self.core().changing.lock();
        let member_role = MemberRole { role: Role::Standby, ..self.member_role() };
        self.core().close_gate();
        let demoted = self.ask(Work::SetRole(member_role)).map(drop);
        if demoted.is_err() {
            // It is still the primary. If the store is latched, the queue reports the reason.
            self.core().open_gate();
        }
        demoted
    }

    /// Makes this member the primary, in a term above all known terms. Its revision jumps far
    /// ahead, all watches are ended as compacted, and every lease gets its full TTL. Waits until a
    /// dump of the store is written. Has no effect on a primary.
    ///
    /// Fails with [`Error::NotPrimary`] if a higher term was learned, or the member was demoted, in
    /// the meantime: it is then a standby.
    pub fn promote(&self) -> Result<(), InstallError> {
        if !self.has_log() {
            return Err(Error::NoLog.into());
        }
        let _promoting = self.core().promoting.lock();
        let Some((before, promoted)) = self.begin_promotion()? else {
            return self.finish_promotion();
        };
        let finished = self.finish_promotion();
        if finished.is_err() {
            let _changing = self.core().changing.lock();
            // Restore the previous role, unless another change followed.
            if self.member_role() == promoted {
                self.ask(Work::SetRole(before))?;
            }
        }
        finished?;
        if self.member_role().role == Role::Primary {
            Ok(())
        } else {
            Err(Error::NotPrimary.into())
        }
    }

    /// Makes the role of the primary durable. Returns the previous and the new role, or `None` if
    /// the member was already the primary or has no history to separate from.
    fn begin_promotion(&self) -> Result<Option<(MemberRole, MemberRole)>, Error> {
        let _changing = self.core().changing.lock();
        let before = self.member_role();
        match before.role {
            Role::Primary => {
                // Writes may have been stopped for a demotion that did not follow.
                if !self.takes_writes() {
                    self.ask(Work::SetRole(before))?;
                }
                // A latched store accepts no writes in any role.
                self.check_writes()?;
                return Ok(None);
            }
            Role::Standalone => {
                self.ask(Work::SetRole(MemberRole { role: Role::Primary, ..before }))?;
                return Ok(None);
            }
            Role::Standby => {}
        }
        let member_id = self.core().ids().member_id;
        loop {
            let last = self.status().log_sequence;
            let promoted = before.promoted(member_id, self.log_term(), last);
            self.ask(Work::SetRole(promoted.clone()))?;
            // No more frames arrive now, so the number is exact at the second attempt at the
            // latest.
            if self.status().log_sequence == last {
                return Ok(Some((before, promoted)));
            }
        }
    }

    /// Completes a promotion that a crash interrupted.
    pub(crate) fn finish_promotion(&self) -> Result<(), InstallError> {
        let member_role = self.member_role();
        if member_role.role == Role::Primary && member_role.term() > self.log_term() {
            self.renumber(member_role.term())?;
        }
        Ok(())
    }

    /// The term of the log's last entry. The member may know a higher one. 0: the log ends with an
    /// entry of this standby's own ([`Engine::copy_revision`]), which no other log continues.
    #[must_use]
    pub fn log_term(&self) -> u64 {
        self.core().term()
    }

    /// Whether this member got its data from a primary. False for a member that created its cluster,
    /// or was used without peers before it became a standby.
    #[must_use]
    pub fn has_copied(&self) -> bool {
        let (ids, log_term) = (self.ids(), self.log_term());
        // The first copy brings the cluster id of the primary.
        let joined = ids.cluster_id != self.recovered().first_cluster_id;
        let terms = self.member_role().terms;
        let raised_by_another =
            terms.iter().any(|start| start.term == log_term && start.raised_by != ids.member_id);
        // 0: revisions that a primary sent as writes.
        joined || raised_by_another || log_term == 0
    }

    /// Saves the frames after `sequence`, which the new primary does not have, in a separate file,
    /// before a dump replaces them.
    pub fn save_tail(&self, sequence: u64) -> Result<SavedTail, FollowError> {
        self.journal().ok_or(FollowError::NoLog)?.save_tail(sequence + 1)
    }

    /// The files that [`Engine::save_tail`] wrote, oldest first.
    pub fn side_files(&self) -> Result<Vec<PathBuf>, IoFailure> {
        self.journal().map_or(Ok(Vec::new()), crate::log::Journal::side_files)
    }
}
