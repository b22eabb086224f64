//! What the watchers of a stream count in the budget of the port.

use std::collections::HashMap;

use decube_engine::WatchId;
use decube_http2::{Account, Charge};
use tonic::Status;

use crate::grpc::ACCOUNT;
use crate::status;
use crate::wire::etcdserverpb::WatchCreateRequest;

/// A watcher whose keys are short.
const WATCHER_BYTES: usize = 512;
const SHORT_KEYS_BYTES: usize = 64;

/// The engine has the keys of a watcher, and so may the checks of its permissions.
const COPIES_OF_KEYS: usize = 3;

pub(crate) struct WatcherCharges {
    charge: Option<Charge>,
    /// The watchers that count more than [`WATCHER_BYTES`].
    large: HashMap<WatchId, usize>,
}

impl WatcherCharges {
    /// For the connection that this task serves.
    pub(crate) fn of_connection() -> Self {
        Self { charge: ACCOUNT.try_with(Account::charge).ok(), large: HashMap::new() }
    }

    /// Counts a new watcher. Pass the size to [`Self::assign`] or [`Self::release`].
    pub(crate) fn reserve(&mut self, request: &WatchCreateRequest) -> Result<usize, Status> {
        let keys_bytes = request.key.len() + request.range_end.len();
        let bytes = WATCHER_BYTES + keys_bytes.saturating_sub(SHORT_KEYS_BYTES) * COPIES_OF_KEYS;
        if let Some(charge) = &mut self.charge {
            charge.add_request(bytes).map_err(|_over| status::too_many_requests())?;
        }
        Ok(bytes)
    }

    pub(crate) fn assign(&mut self, id: WatchId, bytes: usize) {
        if bytes > WATCHER_BYTES {
            self.large.insert(id, bytes);
        }
    }

    pub(crate) fn release(&mut self, bytes: usize) {
        if let Some(charge) = &mut self.charge {
            charge.set(charge.bytes().saturating_sub(bytes));
        }
    }

    /// Releases what was assigned to a watcher.
    pub(crate) fn remove(&mut self, id: WatchId) {
        let bytes = self.large.remove(&id).unwrap_or(WATCHER_BYTES);
        self.release(bytes);
    }
}
