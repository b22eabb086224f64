//! The engine as seen by the services of one worker.

use std::sync::Arc;

use decube_engine::{
    AuthCaller, Command, CommandKind, Engine, HiddenKeys, Mailbox, Outcome, Revision,
};
use tokio::time::Instant;
use tonic::Status;

use crate::auth::Users;
use crate::convert;
use crate::grpc::ReceiveLimits;
use crate::inbox::{Inbox, StreamNotifier, StreamWaker};
use crate::members::Members;
use crate::metrics::{Counters, RequestKind};
use crate::options::ServeOptions;
use crate::status;
use crate::wire::etcdserverpb::{self as pb, ResponseHeader};

/// Size of etcd's raft envelope, which counts toward the request limit.
const ENVELOPE_BYTES: usize = 18;

/// The ids in a response header.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseHeaderIds {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
    pub(crate) term: u64,
}

/// The engine with this worker's inbox, counters and limits.
#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) engine: Engine,
    pub(crate) options: Arc<ServeOptions>,
    pub(crate) limits: Arc<ReceiveLimits>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) users: Arc<Users>,
    /// The user whose permissions are checked; `None`: no checks.
    pub(crate) user: Option<Arc<AuthCaller>>,
    /// The keys that ranges leave out.
    pub(crate) hidden: HiddenKeys,
    pub(crate) members: Arc<Members>,
    inbox: Arc<Inbox>,
    mailbox: Arc<dyn Mailbox>,
}

impl Store {
    pub(crate) fn new(
        engine: Engine,
        options: Arc<ServeOptions>,
        inbox: Arc<Inbox>,
        counters: Arc<Counters>,
        users: Arc<Users>,
        members: Arc<Members>,
    ) -> Self {
        let mailbox = Arc::<Inbox>::clone(&inbox);
        let limits = Arc::new(ReceiveLimits::new(
            options.message_bytes_max(),
            options.receive_buffer_bytes_max,
            options.receive_timeout,
        ));
        let (user, hidden) = (None, HiddenKeys::default());
        Self { engine, options, limits, counters, users, user, hidden, members, inbox, mailbox }
    }

    /// The same store for a call of this user.
    pub(crate) fn with_user(&self, user: Arc<AuthCaller>) -> Self {
        Self { user: Some(user), ..self.clone() }
    }

    /// The same store for a call whose ranges leave out these keys.
    pub(crate) fn without(&self, hidden: HiddenKeys) -> Self {
        Self { hidden, ..self.clone() }
    }

    /// Executes a command and waits until it is durable.
    pub(crate) async fn execute(&self, command: Command) -> Result<Outcome, Status> {
        let kind = CommandKind::of(&command);
        let begun = Instant::now();
        let submit =
            |ticket| self.engine.submit_for(self.user.clone(), command, &self.mailbox, ticket);
        let response = self.handle(submit).await;
        if let Some(kind) = kind {
            self.counters.times.completed(RequestKind::Command(kind), begun, response.is_ok());
        }
        response
    }

    /// Submits a transaction of this server, without checks, and does not wait for its response.
    pub(crate) fn submit_txn(&self, request: pb::TxnRequest) {
        let command = Command::Txn(convert::transaction(request, self.hidden).request);
        let submit = |ticket| self.engine.submit_for(None, command, &self.mailbox, ticket);
        if let Err(error) = self.inbox.submit(submit) {
            tracing::debug!(%error, "cannot delete the key of a client that does not wait");
        }
    }

    /// Reads from the engine, which never waits.
    pub(crate) fn read<T>(
        &self,
        kind: RequestKind,
        read: impl FnOnce(&Engine) -> Result<T, decube_engine::Error>,
    ) -> Result<T, Status> {
        let begun = Instant::now();
        let result = read(&self.engine);
        self.counters.times.completed(kind, begun, result.is_ok());
        result.map_err(|error| status::rejection(&error))
    }

    /// Waits until the versions that a compaction made unreachable are freed.
    pub(crate) async fn wait_until_freed(&self, through: Revision) -> Result<(), Status> {
        let request = |ticket| self.engine.notify_when_dropped(through, &self.mailbox, ticket);
        self.handle(request).await.map(|_compact| ())
    }

    async fn handle(
        &self,
        submit: impl FnOnce(u64) -> Result<(), decube_engine::Error>,
    ) -> Result<Outcome, Status> {
        let outcome = match self.inbox.submit(submit) {
            Ok(pending) => pending.await,
            Err(error) => Err(error),
        };
        outcome.map_err(|error| status::rejection(&error))
    }

    /// Rejects a write above the request limit.
    pub(crate) fn check_size(&self, request: &impl prost::Message) -> Result<(), Status> {
        if request.encoded_len() + ENVELOPE_BYTES > self.options.request_bytes_max {
            return Err(status::request_too_large());
        }
        Ok(())
    }

    /// The current ids. They change: a standby takes over its primary's cluster id when it is
    /// seeded, and a promotion begins a new term.
    pub(crate) fn header_ids(&self) -> ResponseHeaderIds {
        let decube_engine::StoreIds { cluster_id, member_id } = self.engine.ids();
        ResponseHeaderIds { cluster_id, member_id, term: self.engine.log_term() }
    }

    /// A response header with this revision.
    #[expect(clippy::unnecessary_wraps, reason = "the field of every response is an option")]
    pub(crate) fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        let ResponseHeaderIds { cluster_id, member_id, term } = self.header_ids();
        Some(ResponseHeader { cluster_id, member_id, revision: revision.0, raft_term: term })
    }

    /// Opens a watch stream, with the waker that signals its events.
    pub(crate) fn watch_stream(
        &self,
    ) -> Result<(decube_engine::WatchStream, Arc<StreamWaker>), Status> {
        let waker = Arc::new(StreamWaker::default());
        let notifier = StreamNotifier { waker: Arc::clone(&waker), inbox: Arc::clone(&self.inbox) };
        let stream = self.engine.watch_stream(Arc::new(notifier));
        Ok((stream.map_err(|error| status::rejection(&error))?, waker))
    }
}
