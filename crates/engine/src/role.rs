//! The role of a member, and the terms of its cluster.
//!
//! One member of a cluster is the primary. Promoting another member begins a new term. A member
//! that learns of a higher term stops writing, durably, before it responds. So if two members both
//! act as the primary, the one with the older term stops as soon as they connect.

/// The role of a member among its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// It has no peers, and nothing is replicated.
    #[default]
    Standalone,
    /// It accepts writes, and its log is copied.
    Primary,
    /// Its log is a copy. It accepts no writes and ends no leases.
    Standby,
}

/// How a term began: with a promotion, or with a store that was created from a dump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermStart {
    /// Higher than all earlier terms.
    pub term: u64,
    /// The member that began the term.
    pub raised_by: u64,
    /// The last frame of the previous term that belongs to this term's history. Later frames of
    /// other members are lost.
    pub after_sequence: u64,
}

/// A member's role, and the terms that it knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberRole {
    /// The current role.
    pub role: Role,
    /// Oldest first. Empty in the first term. Only the newest terms are kept, and none from before
    /// a store was created from a dump.
    pub terms: Vec<TermStart>,
}

/// The number of terms that are kept. Each one takes a promotion by an operator.
pub(crate) const TERMS_MAX: usize = 64;

impl MemberRole {
    /// The current term, starting at 1.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.terms.last().map_or(1, |start| start.term)
    }

    /// The member that began the current term; 0 for the first one.
    #[must_use]
    pub fn raised_by(&self) -> u64 {
        self.terms.last().map_or(0, |start| start.raised_by)
    }

    /// The last frame of `term` that is part of the later history. `None` while the term lasts, or
    /// if it is no longer known.
    #[must_use]
    pub fn end_of(&self, term: u64) -> Option<u64> {
        let next = self.terms.iter().position(|start| start.term > term)?;
        // The oldest known start also ends the term right before it, but not earlier ones.
        let known = |start: &&TermStart| next > 0 || start.term == 2 || start.term == term + 1;
        self.terms.get(next).filter(known).map(|start| start.after_sequence)
    }

    /// The role after this member is promoted.
    #[must_use]
    pub fn promoted(&self, member_id: u64, log_term: u64, after_sequence: u64) -> Self {
        let term = self.term().max(log_term) + 1;
        let mut terms = self.terms.clone();
        terms.push(TermStart { term, raised_by: member_id, after_sequence });
        let forgotten = terms.len().saturating_sub(TERMS_MAX);
        terms.drain(..forgotten);
        Self { role: Role::Primary, terms }
    }

    /// The role after learning these terms; `None` if they contain no newer one.
    pub(crate) fn after_learning(&self, terms: &[TermStart]) -> Option<Self> {
        let heard = terms.last().map_or(1, |start| start.term);
        (heard > self.term()).then(|| Self {
            role: if self.role == Role::Standalone { self.role } else { Role::Standby },
            terms: terms.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member_role(terms: &[(u64, u64, u64)]) -> MemberRole {
        let start =
            |&(term, raised_by, after_sequence)| TermStart { term, raised_by, after_sequence };
        MemberRole { role: Role::Primary, terms: terms.iter().map(start).collect() }
    }

    #[test]
    fn a_term_ends_where_the_next_known_one_began() {
        let member_role = member_role(&[(2, 7, 100), (4, 8, 2_000)]);
        assert_eq!(member_role.end_of(1), Some(100));
        assert_eq!(member_role.end_of(2), Some(2_000));
        assert_eq!(member_role.end_of(3), Some(2_000));
        assert_eq!(member_role.end_of(4), None);
        assert_eq!((member_role.term(), member_role.raised_by()), (4, 8));
    }

    #[test]
    fn a_promotion_begins_a_term_above_all_that_is_known() {
        let fresh = MemberRole::default();
        assert_eq!((fresh.term(), fresh.raised_by()), (1, 0));
        let promoted = fresh.promoted(7, 1, 50);
        assert_eq!(promoted, member_role(&[(2, 7, 50)]));
        assert_eq!(promoted.promoted(8, 5, 60).term(), 6);
        let mut many = promoted;
        for _ in 0..TERMS_MAX {
            many = many.promoted(7, 1, 60);
        }
        assert_eq!(many.terms.len(), TERMS_MAX);
        assert_eq!(many.end_of(1), None, "only the newest terms are kept");
    }

    #[test]
    fn only_a_higher_term_makes_a_primary_a_standby() {
        let ours = member_role(&[(2, 7, 100)]);
        assert_eq!(ours.after_learning(&[]), None);
        assert_eq!(ours.after_learning(&member_role(&[(2, 9, 90)]).terms), None);
        let higher = member_role(&[(2, 7, 100), (3, 9, 200)]).terms;
        assert_eq!(
            ours.after_learning(&higher),
            Some(MemberRole { role: Role::Standby, terms: higher })
        );
    }
}
