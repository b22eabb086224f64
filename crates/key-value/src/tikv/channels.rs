//! Connections to the cluster's servers, one for each address.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use decube_tls::{ClientTls, Socket};
use http::Uri;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use prost::Message;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::Error;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Intervals of pings during calls, to notice that a machine is gone.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// Flow-control window of a connection.
const WINDOW_BYTES: u32 = 4 << 20;

/// Opens connections on demand and keeps them.
pub(super) struct Channels {
    tls: Option<ClientTls>,
    open: Mutex<HashMap<String, Channel>>,
    /// Drives the connections. Callers may belong to runtimes that end earlier.
    runtime: Handle,
}

impl Channels {
    pub(super) fn new(tls: Option<ClientTls>) -> Self {
        Self { tls, open: Mutex::default(), runtime: Handle::current() }
    }

    /// The connection to `host:port` or a URL; it is opened with the first call, and again after it
    /// broke.
    pub(super) fn to(&self, address: &str) -> Result<Channel, Error> {
        let address = address.split_once("://").map_or(address, |(_, rest)| rest);
        let address = address.trim_end_matches('/');
        let mut open = self.open.lock();
        if let Some(channel) = open.get(address) {
            return Ok(channel.clone());
        }
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"));
        let endpoint = endpoint.map_err(|error| Error::Unavailable {
            reason: format!("{address} is not an address: {error}").into(),
        })?;
        let endpoint = endpoint
            .initial_connection_window_size(WINDOW_BYTES)
            .initial_stream_window_size(WINDOW_BYTES)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT);
        let _runtime = self.runtime.enter();
        let channel = endpoint.connect_with_connector_lazy(Connector(self.tls.clone()));
        open.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}

/// Connects with TCP, and with TLS if it is configured.
#[derive(Clone)]
struct Connector(Option<ClientTls>);

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<Socket>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let tls = self.0.clone();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let port = uri.port_u16().unwrap_or_default();
            let connecting = async {
                let stream = TcpStream::connect((host.as_str(), port)).await?;
                stream.set_nodelay(true)?;
                match tls {
                    Some(tls) => tls.connect(&host, stream).await,
                    None => Ok(Socket::Plain(stream)),
                }
            };
            let socket = timeout(CONNECT_TIMEOUT, connecting).await;
            Ok(TokioIo::new(socket.map_err(|_late| io::Error::from(io::ErrorKind::TimedOut))??))
        })
    }
}

/// The client of a channel. Pages of large values may exceed gRPC's usual limit.
pub(super) async fn client(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut client = Grpc::new(channel).max_decoding_message_size(usize::MAX);
    let ready = client.ready().await;
    ready.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(client)
}

/// Sends one request and returns the response.
pub(super) async fn call<Reply: Message + Default + 'static>(
    channel: Channel,
    path: &'static str,
    request: impl Message + 'static,
    limit: Duration,
) -> Result<Reply, Status> {
    let response = timeout(limit, async {
        let path = PathAndQuery::from_static(path);
        client(channel).await?.unary(Request::new(request), path, ProstCodec::default()).await
    });
    let response =
        response.await.map_err(|_late| Status::deadline_exceeded("no answer in time"))?;
    Ok(response?.into_inner())
}
