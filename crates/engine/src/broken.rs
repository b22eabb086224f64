//! Deliberate defects for test builds, which prove that the tests detect them.
//!
//! They need the feature `broken`. A release build with it does not compile. Without the feature,
//! [`strikes`] is a constant `false` and the compiler removes its call sites.

/// A deliberate, intermittent bug, for checking that the tests detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    /// A watcher misses one of its events.
    LostEvent,
    /// Progress is reported for a revision whose events are still pending.
    EarlyProgress,
    /// A write reuses the previous revision.
    ReusedRevision,
    /// A read misses the latest revision.
    StaleRead,
    /// A put is acknowledged but not applied.
    LostWrite,
}

#[cfg(not(feature = "broken"))]
pub(crate) const fn strikes(_: Defect) -> bool {
    false
}

#[cfg(feature = "broken")]
pub(crate) use chosen::strikes;

#[cfg(feature = "broken")]
mod chosen {
    use std::env;
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::Defect;

    #[cfg(not(debug_assertions))]
    compile_error!("the feature `broken` is for tests: a release build cannot contain it");

    /// The defect occurs once in this many opportunities. Progress reports are rare.
    const fn every(defect: Defect) -> u64 {
        if matches!(defect, Defect::EarlyProgress) { 2 } else { 20 }
    }

    static CHANCES: AtomicU64 = AtomicU64::new(0);

    /// Whether the defect that `DECUBE_DEFECT` selects occurs this time.
    pub(crate) fn strikes(defect: Defect) -> bool {
        static CHOSEN: OnceLock<Option<Defect>> = OnceLock::new();
        let chosen = CHOSEN.get_or_init(|| env::var("DECUBE_DEFECT").ok().map(|name| read(&name)));
        *chosen == Some(defect)
            && CHANCES.fetch_add(1, Ordering::Relaxed) % every(defect) == every(defect) - 1
    }

    fn read(name: &str) -> Defect {
        match name {
            "lost-event" => Defect::LostEvent,
            "early-progress" => Defect::EarlyProgress,
            "reused-revision" => Defect::ReusedRevision,
            "stale-read" => Defect::StaleRead,
            "lost-write" => Defect::LostWrite,
            _ => panic!("DECUBE_DEFECT={name}: unknown defect"),
        }
    }
}
