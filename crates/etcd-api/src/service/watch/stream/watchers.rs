//! Creates the watchers of a Watch call, and ends those that the client cancels or may not have any
//! more.

use std::sync::Arc;

use decube_engine::{
    AuthCaller, AuthError, Revision, WatchId, WatchItem, WatchRejection, WatchRequest,
};
use tonic::Status;

use super::super::protected::ProtectedWatchers;
use super::{NO_WATCHER, WatchResponses};
use crate::access::Reach;
use crate::convert;
use crate::grpc::Method;
use crate::status;
use crate::wire::etcdserverpb as pb;

impl WatchResponses {
    pub(super) fn create(&mut self, request: pb::WatchCreateRequest) {
        let bytes = match self.charges.reserve(&request) {
            Ok(bytes) => bytes,
            Err(rejected) => return self.reject(reason(&rejected)),
        };
        match self.try_create(request) {
            Ok(id) => self.charges.assign(id, bytes),
            Err(cancel_reason) => {
                self.charges.release(bytes);
                self.reject(cancel_reason);
            }
        }
    }

    /// Creates a watcher and tells the client, or returns why not.
    fn try_create(&mut self, request: pb::WatchCreateRequest) -> Result<WatchId, String> {
        let (fragment, progress_notify) = (request.fragment, request.progress_notify);
        let below_root = request.reaches_root().then(|| request.clone());
        if below_root.is_some() {
            self.caller.check(&self.store, &request).map_err(|rejected| reason(&rejected))?;
        }
        let request = convert::watch(request);
        self.is_for_anyone |= !self.store.engine.auth_is_enabled();
        let user = self.check_user(&request).map_err(|rejected| reason(&rejected))?;
        let range = request.range.clone();
        let (id, revision) =
            self.watchers.create(request).map_err(|rejected| rejection(rejected).to_owned())?;
        if let Some(user) = user {
            self.permitted.add(id, user, range);
        }
        if let Some(request) = below_root {
            self.protected.add(id, request, &self.watchers);
        }
        if fragment {
            self.fragmenting.insert(id);
        }
        if progress_notify {
            self.progress.add(id);
        }
        self.reply(pb::WatchResponse {
            header: self.store.header(revision),
            watch_id: id.0,
            created: true,
            ..Default::default()
        });
        Ok(id)
    }

    /// Checks whether the user may read the keys, and returns the user.
    fn check_user(&self, request: &WatchRequest) -> Result<Option<Arc<AuthCaller>>, Status> {
        // This is rejected for another reason.
        if request.start_revision < Revision(0) {
            return Ok(None);
        }
        let store = self.store.for_call(Method::Watch, &self.caller)?;
        store.check_read(&request.range)?;
        Ok(store.user.clone())
    }

    /// Handles a request for a watcher that is not created.
    fn reject(&mut self, cancel_reason: String) {
        self.reply(pb::WatchResponse {
            header: self.store.header(self.store.engine.revision()),
            watch_id: NO_WATCHER,
            created: true,
            canceled: true,
            cancel_reason,
            ..Default::default()
        });
    }

    /// Ends a watcher, for a reason unless the client requested it.
    pub(super) fn cancel(&mut self, id: WatchId, cancel_reason: String) {
        if !self.watchers.cancel(id) {
            return;
        }
        self.charges.remove(id);
        self.fragmenting.remove(&id);
        self.progress.remove(id);
        self.protected.remove(id, &self.watchers);
        self.permitted.remove(id);
        self.reply(pb::WatchResponse {
            header: self.store.header(self.store.engine.revision()),
            watch_id: id.0,
            canceled: true,
            cancel_reason,
            ..Default::default()
        });
    }

    /// Ends watchers of protected keys that the client may not read any more. Removes their items,
    /// which were taken before this check, and the events that other watchers leave out.
    pub(super) fn end_protected(&mut self, items: &mut Vec<WatchItem>) {
        let (protection, principal) = self.caller.standing(&self.store);
        let denied = self.protected.denied((protection, principal), self.caller.needs_all_keys);
        self.protected.hide(protection.hidden_from(principal), items);
        ProtectedWatchers::filter(&denied.iter().map(|(id, _)| *id).collect(), items);
        for (id, rejected) in denied {
            self.cancel(id, reason(&rejected));
        }
    }

    /// Ends watchers whose user may not read the keys any more, and removes their items.
    pub(super) fn end_denied(&mut self, items: &mut Vec<WatchItem>) {
        let ended = self.permitted.take_denied(&self.store.engine);
        if ended.is_empty() {
            return;
        }
        ProtectedWatchers::filter(&ended, items);
        let denied = reason(&status::auth(AuthError::PermissionDenied));
        for id in ended {
            self.cancel(id, denied.clone());
        }
    }
}

/// The reason for a rejected watcher, with etcd's text where etcd has one.
pub(crate) fn rejection(rejected: WatchRejection) -> &'static str {
    match rejected {
        WatchRejection::EmptyRange => "mvcc: watcher range is empty",
        WatchRejection::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
        WatchRejection::NegativeStart => status::COMPACTED,
        WatchRejection::TooManyWatchers => "etcdserver: too many watchers on one stream",
        WatchRejection::Closed => "etcdserver: server stopped",
    }
}

/// An error as the reason of a cancelled watcher, in etcd's form.
fn reason(rejected: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", rejected.code(), rejected.message())
}
