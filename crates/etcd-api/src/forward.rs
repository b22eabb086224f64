//! Forwards calls from a standby to the primary's etcd port.
//!
//! A standby serves serializable reads and watches itself. Writes, linearizable reads and lease
//! calls are forwarded unchanged over one connection per worker, and so are the responses. If the
//! primary is unknown or unreachable, the client gets "no leader" and tries other endpoints. If the
//! connection breaks during a call, or the primary is replaced, the client learns that the outcome
//! is unknown. A standby that is promoted while a call waits for a primary executes the call itself.

mod link;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use decube_engine::Engine;
use http::{Request, Response};
use tokio::time::{sleep, timeout};

pub(crate) use self::link::{Body, Connection, Link, no_leader_response};
use crate::access::Caller;
use crate::grpc::{Method, ReplyBody};
use crate::options::ServeOptions;
use crate::store::Store;

/// Interval between attempts to find the primary.
pub(crate) const FIND_INTERVAL: Duration = Duration::from_millis(50);

/// The primary of a standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Primary {
    /// Its member id.
    pub member_id: u64,
    /// Address of its etcd port, as host:port.
    pub etcd_address: String,
}

/// Finds the primary; called for each forwarded call.
#[derive(Clone)]
pub struct FindPrimary(Arc<dyn Fn() -> Option<Primary> + Send + Sync>);

impl FindPrimary {
    /// Uses this function, which must return quickly.
    pub fn new(find: impl Fn() -> Option<Primary> + Send + Sync + 'static) -> Self {
        Self(Arc::new(find))
    }

    pub(crate) fn find(&self) -> Option<Primary> {
        (self.0)()
    }
}

impl fmt::Debug for FindPrimary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FindPrimary").finish()
    }
}

/// Whether a standby forwards calls of this method. For ranges it depends on the request.
pub(crate) fn may_need_primary(method: Method) -> bool {
    method.is_auth_method()
        || matches!(
            method,
            Method::Range
                | Method::RangeStream
                | Method::Put
                | Method::Txn
                | Method::DeleteRange
                | Method::Compact
                | Method::LeaseGrant
                | Method::LeaseRevoke
                | Method::LeaseKeepAlive
                | Method::LeaseTimeToLive
                | Method::LeaseLeases
                | Method::Alarm
                | Method::Lock
                | Method::Unlock
                | Method::Campaign
                | Method::Proclaim
                | Method::Leader
                | Method::Observe
                | Method::Resign
        )
}

/// The member that executes a call.
pub(crate) enum Target {
    /// The primary.
    Primary(Connection),
    /// This member, which is now the primary.
    Local,
}

/// Forwards the calls of one worker.
pub(crate) struct Forwarder {
    engine: Engine,
    options: Arc<ServeOptions>,
    link: Link,
}

impl Forwarder {
    pub(crate) fn new(store: &Store) -> Self {
        let options = Arc::clone(&store.options);
        let (engine, find) = (store.engine.clone(), options.primary.clone());
        let is_replaced = move |address: &str| {
            let primary = find.as_ref().and_then(FindPrimary::find);
            engine.takes_writes() || primary.is_some_and(|primary| primary.etcd_address != address)
        };
        let link = Link::new(&options, Arc::new(is_replaced));
        Self { engine: store.engine.clone(), link, options }
    }

    /// The primary, if known.
    pub(crate) fn primary(&self) -> Option<Primary> {
        self.options.primary.as_ref()?.find()
    }

    /// Chooses the member that executes a call; an error is the response for the client.
    pub(crate) async fn target(&self, caller: &Caller) -> Result<Target, Response<ReplyBody>> {
        let found = if caller.is_forwarded {
            Err(io::Error::other("the call was already forwarded"))
        } else {
            self.reach().await
        };
        found.map_err(|error| no_leader_response(&error))
    }

    /// Forwards a call, and returns the response.
    pub(crate) async fn forward(
        &self,
        connection: Connection,
        mut request: Request<Body>,
        caller: &Caller,
    ) -> Response<ReplyBody> {
        caller.mark_forwarded(&self.engine, &self.options, request.headers_mut());
        self.link.send(connection, request).await
    }

    /// Waits for a connection to the primary, as etcd waits for an election, or until this member
    /// is promoted.
    async fn reach(&self) -> io::Result<Target> {
        let mut failure = io::Error::other("no primary is known");
        let connecting = async {
            loop {
                if let Some(primary) = self.primary() {
                    match self.link.connect(primary.etcd_address).await {
                        Ok(connection) => return Target::Primary(connection),
                        Err(error) => failure = error,
                    }
                }
                sleep(FIND_INTERVAL).await;
            }
        };
        // Checked at the same time, because the old primary may accept no connections.
        let promoted = async {
            while !self.engine.takes_writes() {
                sleep(FIND_INTERVAL).await;
            }
            Target::Local
        };
        let found = async {
            tokio::select! {
                biased;
                local = promoted => local,
                primary = connecting => primary,
            }
        };
        timeout(self.options.primary_timeout, found).await.map_err(|_late| failure)
    }
}
