//! Connections to the primary. They are opened on demand, and each runs one statement at a time.

use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::url::{CONNECT_TIMEOUT, Target, address};

pub(super) struct Pool {
    target: Arc<Target>,
    idle: Mutex<Vec<Connection>>,
    /// The server to try first. It outlasts an operation, which may end before all were tried.
    preferred: Arc<AtomicUsize>,
    /// Drives the connections. Callers may belong to runtimes that end earlier.
    runtime: Handle,
}

/// Dropping it closes the socket, also while a statement runs.
pub(super) struct Connection {
    pub(super) client: Client,
    task: AbortHandle,
}

/// Why no server accepted a connection.
pub(super) struct ConnectError {
    pub(super) reason: String,
    /// Whether a server rejected the user, the password or the name of the database.
    pub(super) is_rejected: bool,
}

impl Pool {
    pub(super) fn new(target: Target) -> Self {
        let (target, runtime) = (Arc::new(target), Handle::current());
        Self { target, idle: Mutex::default(), preferred: Arc::default(), runtime }
    }

    /// The addresses of all servers, for messages.
    pub(super) fn addresses(&self) -> String {
        self.target.servers.iter().map(address).collect::<Vec<_>>().join(", ")
    }

    pub(super) async fn take(&self) -> Result<Connection, ConnectError> {
        while let Some(connection) = self.idle.lock().pop() {
            if !connection.client.is_closed() {
                return Ok(connection);
            }
        }
        let connecting = connect(Arc::clone(&self.target), Arc::clone(&self.preferred));
        self.runtime.spawn(connecting).await.unwrap_or_else(|_ended| {
            Err(ConnectError { reason: "the server stops".to_owned(), is_rejected: false })
        })
    }

    pub(super) fn give_back(&self, connection: Connection) {
        self.idle.lock().push(connection);
    }

    /// Closes the idle connections after one has failed: they lead to the same server.
    pub(super) fn clear(&self) {
        self.idle.lock().clear();
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn connect(
    target: Arc<Target>,
    preferred: Arc<AtomicUsize>,
) -> Result<Connection, ConnectError> {
    let tls =
        target.tls.connector().map_err(|reason| ConnectError { reason, is_rejected: true })?;
    let (mut reasons, mut is_rejected) = (Vec::new(), false);
    let servers = target.servers.iter().enumerate().cycle();
    let servers = servers.skip(preferred.load(Ordering::Relaxed)).take(target.servers.len());
    for (index, server) in servers {
        // Leaves time for the host's next address if one is silent, and for TLS and authentication.
        let limit = server.get_connect_timeout().unwrap_or(&CONNECT_TIMEOUT).saturating_mul(2);
        let reason = match timeout(limit, server.connect(tls.clone())).await {
            Ok(Ok((client, connection))) => {
                preferred.store(index, Ordering::Relaxed);
                return Ok(Connection { client, task: tokio::spawn(connection).abort_handle() });
            }
            Ok(Err(error)) => {
                is_rejected |= error.code().is_some_and(|code| {
                    code.code().starts_with("28") || *code == SqlState::INVALID_CATALOG_NAME
                });
                describe(&error)
            }
            Err(_late) => "no response in time".to_owned(),
        };
        let name = if target.servers.len() > 1 { address(server) + ": " } else { String::new() };
        reasons.push(name + &reason);
    }
    Err(ConnectError { reason: reasons.join("; "), is_rejected })
}

/// The driver's own text names only the kind of an error. The server's details can quote data.
pub(super) fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(error), _) => error.message().to_owned(),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}
