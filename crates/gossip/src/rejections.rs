//! Rejected frames: counted by reason, and logged at a limited rate.

use std::collections::VecDeque;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

/// Remembered pairs of address and reason. Older ones are forgotten, and may then be logged again.
const ENTRIES_MAX: usize = 64;
/// The same rejection is logged again after this time.
const REPEAT: Duration = Duration::from_secs(600);
/// At most one line per interval, because the sender's address of a packet can be invented.
const INTERVAL: Duration = Duration::from_secs(1);

/// Why a frame was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// Not a frame of this protocol.
    Malformed,
    /// It has the label of another cluster.
    OtherCluster,
    /// It is not encrypted, but this member has keys.
    NotEncrypted,
    /// It is encrypted, but this member has no keys.
    NoKeys,
    /// No key of this member decrypts it.
    UnknownKey,
    /// It was received before.
    Repeated,
    /// The cluster is full.
    TooManyMembers,
}

impl Rejection {
    /// All reasons.
    pub const ALL: [Self; 7] = [
        Self::Malformed,
        Self::OtherCluster,
        Self::NotEncrypted,
        Self::NoKeys,
        Self::UnknownKey,
        Self::Repeated,
        Self::TooManyMembers,
    ];

    /// The reason in snake case, for metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::OtherCluster => "other_cluster",
            Self::NotEncrypted => "not_encrypted",
            Self::NoKeys => "no_keys",
            Self::UnknownKey => "unknown_key",
            Self::Repeated => "repeated",
            Self::TooManyMembers => "too_many_members",
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed => "it is not a frame of this gossip protocol",
            Self::OtherCluster => "it belongs to a cluster with another label",
            Self::NotEncrypted => "it is not encrypted; give its sender the cluster's key",
            Self::NoKeys => "it is encrypted, and this member has no key",
            Self::UnknownKey => "none of this member's keys decrypts it",
            Self::Repeated => "it was received before",
            Self::TooManyMembers => "the cluster has too many members",
        })
    }
}

#[derive(Default)]
pub(crate) struct Rejections {
    counts: [u64; Rejection::ALL.len()],
    logged: VecDeque<(IpAddr, Rejection, Duration)>,
}

impl Rejections {
    pub(crate) fn counts(&self) -> impl Iterator<Item = (Rejection, u64)> {
        Rejection::ALL.into_iter().zip(self.counts)
    }

    /// Counts a rejection, and returns whether to log it.
    pub(crate) fn count(&mut self, from: IpAddr, reason: Rejection, now: Duration) -> bool {
        let counts = Rejection::ALL.iter().zip(&mut self.counts);
        counts.filter(|(known, _)| **known == reason).for_each(|(_, count)| *count += 1);
        if self.logged.front().is_some_and(|(.., at)| now < *at + INTERVAL) {
            return false;
        }
        let mut same = self.logged.iter().filter(|entry| (entry.0, entry.1) == (from, reason));
        if same.any(|(.., at)| now < *at + REPEAT) {
            return false;
        }
        self.logged.truncate(ENTRIES_MAX - 1);
        self.logged.push_front((from, reason, now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_is_logged_once_and_then_counted() {
        let mut rejections = Rejections::default();
        let from = |last| IpAddr::from([127, 0, 0, last]);
        let at = Duration::from_secs;
        assert!(rejections.count(from(1), Rejection::UnknownKey, at(0)));
        assert!(!rejections.count(from(2), Rejection::UnknownKey, at(0)), "one line a second");
        assert!(rejections.count(from(2), Rejection::UnknownKey, at(1)));
        assert!(rejections.count(from(1), Rejection::Malformed, at(2)));
        assert!(!rejections.count(from(1), Rejection::UnknownKey, at(599)));
        assert!(rejections.count(from(1), Rejection::UnknownKey, at(601)));
        let counts: Vec<_> = rejections.counts().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counts, [(Rejection::Malformed, 1), (Rejection::UnknownKey, 5)]);
    }
}
