//! A call: its headers, its length-prefixed messages, and its status.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, DATE, TE, TRAILER};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use tokio::time::Instant;

use crate::channel::Channel;
use crate::status::Status;

/// The flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

/// `grpc-timeout` has at most eight digits.
const TIMEOUT_UNITS_MAX: u128 = 99_999_999;

/// Custom headers: names and values.
pub type Metadata = Vec<(String, String)>;

/// The start of a call.
#[derive(Clone)]
pub struct Request {
    /// `/package.Service/Method`.
    pub path: String,
    pub metadata: Metadata,
    /// Sent to the server. [`with_timeout`] enforces it at the client.
    pub timeout: Option<Duration>,
    /// The first message.
    pub message: Vec<u8>,
    /// A larger response ends the call before it is buffered.
    pub response_bytes_max: usize,
}

/// The responses of an open call.
pub struct Call {
    channel: Channel,
    state: ResponseState,
    metadata: Metadata,
    received: BytesMut,
    response_bytes_max: usize,
}

enum ResponseState {
    Headers(ResponseFuture),
    Body(RecvStream),
    Ended,
}

/// The requests of an open call.
pub struct RequestStream(SendStream<Bytes>);

/// Runs a call, and cancels it after the timeout. Without any time left, it is not started.
pub async fn with_timeout<T>(
    timeout: Option<Duration>,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match timeout {
        None => call.await,
        Some(Duration::ZERO) => Err(Status { maybe_sent: false, ..Status::deadline_exceeded() }),
        Some(timeout) => {
            let started = Instant::now();
            match tokio::time::timeout(timeout, call).await {
                // A Go server resets the stream at the same deadline, and can beat our timer.
                Ok(Err(status)) if status.is_connection_lost() && started.elapsed() >= timeout => {
                    Err(Status::deadline_exceeded())
                }
                outcome => outcome.unwrap_or_else(|_late| Err(Status::deadline_exceeded())),
            }
        }
    }
}

impl Channel {
    /// Makes a unary call, and returns the response with its initial metadata.
    pub async fn unary(&self, request: Request) -> Result<(Bytes, Metadata), Status> {
        let (_, mut call) = self.start(request, true)?;
        let message = call.receive_only_message().await?;
        Ok((message, std::mem::take(&mut call.metadata)))
    }

    /// Starts a call. With `is_last`, the first message is the only one.
    pub fn start(&self, request: Request, is_last: bool) -> Result<(RequestStream, Call), Status> {
        let headers = request_headers(request.metadata, request.timeout)?;
        let path = PathAndQuery::try_from(request.path);
        let path = path.map_err(|error| Status::internal(error.to_string()))?;
        let (response, body) = self.open_stream(path, headers)?;
        self.activity().record_start();
        let call = Call {
            channel: self.clone(),
            state: ResponseState::Headers(response),
            metadata: Metadata::new(),
            received: BytesMut::new(),
            response_bytes_max: request.response_bytes_max,
        };
        let mut requests = RequestStream(body);
        requests.write(&request.message, is_last)?;
        Ok((requests, call))
    }
}

impl RequestStream {
    /// Queues a message, unless the server's flow control still delays earlier ones.
    pub fn send_unless_blocked(&mut self, message: &[u8]) -> Result<(), Status> {
        self.0.reserve_capacity(1);
        if self.0.capacity() == 0 { Ok(()) } else { self.write(message, false) }
    }

    fn write(&mut self, message: &[u8], is_last: bool) -> Result<(), Status> {
        let length = u32::try_from(message.len());
        let mut framed = BytesMut::with_capacity(PREFIX_BYTES + message.len());
        framed.put_u8(0);
        framed.put_u32(length.map_err(|_| Status::internal("the request is too large for gRPC"))?);
        framed.put_slice(message);
        // It fails only on a closed stream, and `Call::receive` reports the reason.
        let _ = self.0.send_data(framed.freeze(), is_last);
        Ok(())
    }
}

impl Call {
    /// The next message, or `None` when the call has succeeded. Cancelling it loses nothing.
    pub async fn receive(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.take_message()? {
                return Ok(Some(message));
            }
            match &mut self.state {
                ResponseState::Headers(response) => {
                    let response = response.await;
                    let failed = |error| self.channel.status_without_response(&error);
                    self.state = self.read_headers(response.map_err(failed)?)?;
                }
                ResponseState::Body(body) => {
                    if !read_data(body, &mut self.received, &self.channel).await? {
                        self.state = ResponseState::Ended;
                    }
                }
                ResponseState::Ended if self.received.is_empty() => return Ok(None),
                ResponseState::Ended => return Err(Status::internal("a message is truncated")),
            }
        }
    }

    /// The response of a unary call.
    pub(crate) async fn receive_only_message(&mut self) -> Result<Bytes, Status> {
        match (self.receive().await?, self.receive().await?) {
            (Some(message), None) => Ok(message),
            _ => Err(Status::internal("the response does not have exactly one message")),
        }
    }

    fn read_headers(
        &mut self,
        response: http::Response<RecvStream>,
    ) -> Result<ResponseState, Status> {
        let (head, body) = response.into_parts();
        if let Some(outcome) = Status::from_trailers(&head.headers) {
            return outcome.map(|()| ResponseState::Ended);
        }
        let content_type = head.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
        let is_grpc = content_type.is_some_and(|value| value.starts_with(b"application/grpc"));
        if head.status != StatusCode::OK || !is_grpc {
            return Err(Status::from_http(head.status));
        }
        self.metadata = custom_metadata(&head.headers);
        Ok(ResponseState::Body(body))
    }

    /// Removes the first message from the received bytes, if it is complete.
    fn take_message(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(mut prefix) = self.received.get(..PREFIX_BYTES) else { return Ok(None) };
        let (is_compressed, length) = (prefix.get_u8() != 0, prefix.get_u32() as usize);
        if is_compressed || length > self.response_bytes_max {
            return Err(Status::internal("a message is compressed or too large"));
        }
        if self.received.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        self.received.advance(PREFIX_BYTES);
        let message = self.received.split_to(length).freeze();
        if self.received.is_empty() {
            // An idle stream must not keep the buffer of its largest message.
            self.received = BytesMut::new();
        }
        Ok(Some(message))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.channel.activity().record_end();
    }
}

/// Appends the next data of a response. Returns false at the end of a successful call.
async fn read_data(
    body: &mut RecvStream,
    received: &mut BytesMut,
    channel: &Channel,
) -> Result<bool, Status> {
    let lost = |error| Status::connection_lost(channel.describe(&error));
    if let Some(data) = body.data().await.transpose().map_err(lost)? {
        channel.activity().record_data();
        body.flow_control().release_capacity(data.len()).map_err(lost)?;
        received.extend_from_slice(&data);
        return Ok(true);
    }
    let trailers = body.trailers().await.map_err(lost)?;
    let outcome = trailers.as_ref().and_then(Status::from_trailers);
    outcome.unwrap_or_else(|| Err(Status::internal("the response has no status"))).map(|()| false)
}

fn request_headers(metadata: Metadata, timeout: Option<Duration>) -> Result<HeaderMap, Status> {
    let mut headers = HeaderMap::with_capacity(3 + metadata.len());
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(TE, HeaderValue::from_static("trailers"));
    let timeout = timeout.map(|timeout| ("grpc-timeout".to_owned(), format_timeout(timeout)));
    for (name, value) in metadata.into_iter().chain(timeout) {
        // The error omits the value, which can be a token.
        let invalid = || Status::internal(format!("the metadata {name} is not a valid header"));
        let value = HeaderValue::try_from(value).map_err(|_| invalid())?;
        headers.append(HeaderName::try_from(&name).map_err(|_| invalid())?, value);
    }
    Ok(headers)
}

/// Rounds up, so that the server's deadline is never the earlier one.
fn format_timeout(timeout: Duration) -> String {
    match timeout.as_micros().div_ceil(1000) {
        millis @ ..=TIMEOUT_UNITS_MAX => format!("{millis}m"),
        millis => format!("{}S", millis.div_ceil(1000).min(TIMEOUT_UNITS_MAX)),
    }
}

fn custom_metadata(headers: &HeaderMap) -> Metadata {
    let is_custom = |name: &HeaderName| {
        !matches!(*name, CONTENT_TYPE | DATE | TRAILER) && !name.as_str().starts_with("grpc-")
    };
    let custom = headers.iter().filter(|(name, _)| is_custom(name));
    custom
        .filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned())))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reset_at_the_deadline_is_a_timeout() {
        for (after_s, expected) in [(4, "reset"), (5, "deadline exceeded")] {
            let call = async {
                tokio::time::sleep(Duration::from_secs(after_s)).await;
                Err::<(), _>(Status::connection_lost("reset"))
            };
            let outcome = with_timeout(Some(Duration::from_secs(5)), call).await;
            assert_eq!(outcome.expect_err("the call fails").message, expected);
        }
    }
}
