//! Renews the leases of a keep-alive stream in the front end.

use std::collections::HashSet;
use std::sync::Arc;

use decube_engine::{Command, LeaseId, Outcome};
use http::Response;
use parking_lot::Mutex;

use super::guard::Guard;
use super::{FrontRouter, rejection};
use crate::grpc::{Messages, ReplyBody, RequestBody};
use crate::metrics::OpenStream;
use crate::service::{Renewed, Renewer, keep_alive, mismatched};
use crate::wire::etcdserverpb as pb;

/// Handles a call until the client or the server ends it.
pub(super) async fn renew(
    router: &Arc<FrontRouter>,
    body: RequestBody,
    guard: Guard,
    open: OpenStream,
) -> Response<ReplyBody> {
    let requests = Messages::new(body, Arc::clone(&router.limits));
    let renewer = FrontRenewer { router: Arc::clone(router), guard, checked: Mutex::default() };
    keep_alive(renewer, requests, router.draining.clone(), open).await
}

struct FrontRenewer {
    router: Arc<FrontRouter>,
    guard: Guard,
    /// Leases that the client may renew.
    checked: Mutex<HashSet<LeaseId>>,
}

impl Renewer for FrontRenewer {
    async fn renew(&self, lease: LeaseId) -> Renewed {
        if !self.checked.lock().contains(&lease) {
            self.guard.check_lease(&self.router.front, lease).await?;
        }
        let renewed = self.router.front.execute(Command::LeaseKeepAlive { id: lease }).await;
        match renewed.map_err(|error| rejection(&error))? {
            Outcome::LeaseKeepAlive { ttl_s, revision, .. } => {
                if ttl_s > 0 {
                    self.checked.lock().insert(lease);
                } else {
                    self.checked.lock().remove(&lease);
                }
                let header = self.router.header(revision);
                Ok(pb::LeaseKeepAliveResponse { header, id: lease.0, ttl: ttl_s })
            }
            outcome => Err(mismatched(&outcome)),
        }
    }
}
