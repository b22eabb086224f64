//! A starting primary asks its peers whether another server replaced it.

use std::sync::Arc;
use std::time::Duration;

use decube_engine::Role;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::dialer::greet;
use crate::node::Node;

/// The longest wait for peers that do not respond.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The delay before a peer is asked again. It may be starting too.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Learns the current term from all peers. A replaced primary is a standby when this returns. Logs a
/// warning if this member stays the primary and a peer did not respond.
pub(crate) async fn ask_peers(node: &Arc<Node>) {
    // A new store was never replaced, and its peers may start later.
    let is_new = node.engine.status().log_sequence == 0;
    let mut silent = node.options.peers.clone();
    let mut asking = JoinSet::new();
    for address in silent.clone() {
        let node = Arc::clone(node);
        asking.spawn(async move { ask(&node, &address, !is_new).await.then_some(address) });
    }
    let is_primary = || node.engine.member_role().role == Role::Primary;
    let asked = async {
        while let Some(asked) = asking.join_next().await {
            if let Ok(Some(responded)) = asked {
                silent.retain(|address| *address != responded);
            }
            if !is_primary() {
                return;
            }
        }
    };
    drop(timeout(WAIT_MAX, asked).await);
    if is_primary() && !is_new && !silent.is_empty() {
        let peers = silent.join(", ");
        tracing::warn!(peers, "not all peers confirmed that this server is still the primary");
    }
}

/// Meets the peer at `address` without starting a session. With `repeat` it tries until it
/// succeeds. Returns whether the peer responded.
async fn ask(node: &Node, address: &str, repeat: bool) -> bool {
    loop {
        // The next session reports errors.
        match greet(node, address).await {
            Ok(greeted) => {
                drop(node.meet(&greeted.peer));
                return true;
            }
            Err(status) => tracing::debug!(address, %status, "a peer did not answer"),
        }
        if !repeat {
            return false;
        }
        sleep(RETRY_DELAY).await;
    }
}
