//! Whether a standby can take over: how complete and how old its copy of the data is.

use std::sync::Arc;
use std::time::Duration;

use decube_engine::{Engine, Notify, Role};

use crate::node::Node;

/// Enough for one frame.
const FRAME_BYTES: usize = 1;

impl Node {
    /// Why this member does not hold its cluster's data; `None` if it does. A copy that is only old
    /// counts.
    pub(crate) fn missing(&self) -> Option<String> {
        let member_role = self.engine.member_role();
        if member_role.role != Role::Standby {
            return None;
        }
        let (log_term, term) = (self.engine.log_term(), member_role.term());
        let (store, is_fed) = (self.engine.status(), self.is_fed());
        if store.log_sequence == 0 && !self.peers.had_everything() {
            return Some(if is_fed {
                "this standby is still receiving its first copy of the data".to_owned()
            } else {
                let reason = self.peers.why_not_fed();
                format!("this standby never received a copy of the data ({reason})")
            });
        }
        // A copy may be the only one left: a primary that lost its disk returns with another cluster.
        let foreign = self.conflicts.reason_outside(store.cluster_id);
        if let Some(reason) = foreign.filter(|_| !is_fed && !self.engine.has_copied()) {
            return Some(format!("this standby holds other data than its primary: {reason}"));
        }
        if self.is_diverged() {
            return Some("the data of this standby differs from its primary's".to_owned());
        }
        // 0: it was written by `ReplicateState`, which has no terms.
        (log_term > 0 && log_term < term).then(|| {
            format!(
                "this standby has data of term {log_term} and lacks everything that was written \
                 since term {term} began"
            )
        })
    }
}

/// When the last frame in a standby's log was written; `None` if no frame is left.
pub(crate) fn last_write(engine: &Engine) -> Option<Duration> {
    struct NoopNotifier;
    impl Notify for NoopNotifier {
        fn notify(&self) {}
    }
    if engine.member_role().role != Role::Standby {
        return None;
    }
    let last = engine.status().log_sequence;
    let mut follower = engine.follow(last.max(1), Arc::new(NoopNotifier)).ok()?;
    follower.take(FRAME_BYTES).ok()?.map(|batch| batch.last.wall)
}
