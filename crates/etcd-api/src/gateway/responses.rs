//! Converts the responses of a gRPC call to JSON.
//!
//! A long response is written while it is read, so that a list of any length takes the memory of
//! one key and one piece, as over gRPC.

use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream::unfold;
use http::{HeaderName, HeaderValue, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost_reflect::MessageDescriptor;
use tonic::{Code, Status};

use super::object::Object;
use super::{error, http_status, json, respond};
use crate::grpc::{CONTENT_TYPE, PREFIX_BYTES, ReplyBody};

/// A piece of this size is sent.
const PIECE_BYTES: usize = 64 << 10;

/// The responses that are not read yet.
pub(super) struct JsonResponses {
    of: MessageDescriptor,
    body: ReplyBody,
    received: BytesMut,
    /// The response that is being written, and the length of its rest.
    open: Option<(Object, usize)>,
    /// How the call ended.
    status: Option<Status>,
}

/// The result of one write step.
#[derive(PartialEq, Eq)]
enum Written {
    /// A part of a response.
    Piece,
    /// A response, or the rest of one.
    Message,
    /// Nothing: the call has succeeded.
    End,
}

impl JsonResponses {
    pub(super) fn new(of: MessageDescriptor, response: Response<ReplyBody>) -> Self {
        let (parts, body) = response.into_parts();
        let status = Status::from_header_map(&parts.headers);
        Self { of, body, received: BytesMut::new(), open: None, status }
    }

    /// The HTTP response of a unary call.
    pub(super) async fn single(mut self) -> Response<ReplyBody> {
        let mut json = Vec::new();
        match self.write(&mut json).await {
            Ok(Written::Message) => succeeded(ReplyBody::Plain(json.into())),
            Ok(Written::Piece) => succeeded(self.rest(json)),
            Ok(Written::End) => error(&Status::internal("the call has no answer")),
            Err(status) => error(&status),
        }
    }

    /// The body of a long response. An error breaks the connection, because the status is sent.
    fn rest(self, first: Vec<u8>) -> ReplyBody {
        let state = (self, Some(first), Written::Piece);
        stream(unfold(state, |(mut responses, first, mut written)| async move {
            if written != Written::Piece {
                return None;
            }
            let mut json = first.unwrap_or_default();
            if json.is_empty() {
                match responses.write(&mut json).await {
                    Ok(now) => written = now,
                    Err(status) => return Some((Err(status), (responses, None, Written::End))),
                }
            }
            Some((Ok(json), (responses, None, written)))
        }))
    }

    /// The HTTP response of a stream. As in etcd, it waits for the first message, because its
    /// status depends on it.
    pub(super) async fn stream(mut self) -> Response<ReplyBody> {
        let first = match self.line().await {
            Ok(Some(line)) => line,
            Ok(None) => return Response::default(),
            Err((line, code)) => return respond(http_status(code), line),
        };
        succeeded(stream(unfold((Some(self), Some(first)), |(responses, first)| async move {
            let mut responses = responses?;
            let line = match first {
                Some(line) => Ok(Some(line)),
                None => responses.line().await,
            };
            match line {
                Ok(line) => Some((Ok(line?), (Some(responses), None))),
                Err((line, _)) => Some((Ok(line), (None, None))),
            }
        })))
    }

    /// The next response of a stream as a line; `None`: the call has succeeded. The line of an
    /// error is the last one.
    async fn line(&mut self) -> Result<Option<Vec<u8>>, (Vec<u8>, Code)> {
        let mut line = br#"{"result":"#.to_vec();
        loop {
            match self.write(&mut line).await {
                Ok(Written::Piece) => {}
                Ok(Written::Message) => break,
                Ok(Written::End) => return Ok(None),
                Err(status) => {
                    let line = format!("{{\"error\":{}}}\n", json::error(&status));
                    return Err((line.into(), status.code()));
                }
            }
        }
        line.extend(b"}\n");
        Ok(Some(line))
    }

    /// Writes the next response, up to a full piece.
    async fn write(&mut self, json: &mut Vec<u8>) -> Result<Written, Status> {
        loop {
            if self.open.is_none() {
                self.open = self.begin();
            }
            if let Some((object, rest)) = &mut self.open {
                let message = self.received.get(..*rest).unwrap_or(&self.received);
                let written = object.write(&self.of, message, json);
                self.received.advance(written);
                *rest -= written;
                if *rest == 0 {
                    self.open.take().unwrap_or_default().0.end(json);
                    return Ok(Written::Message);
                }
                if json.len() >= PIECE_BYTES {
                    return Ok(Written::Piece);
                }
            } else if let Some(status) = self.status.take() {
                return if status.code() == Code::Ok { Ok(Written::End) } else { Err(status) };
            }
            match self.body.frame().await.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => self.received.extend_from_slice(&data),
                Some(Err(frame)) => {
                    self.status = frame.trailers_ref().and_then(Status::from_header_map);
                    if let Some(status) = self.status.take_if(|_| self.open.is_some()) {
                        return Err(status);
                    }
                }
                None if self.open.is_some() => {
                    return Err(Status::internal("the answer is incomplete"));
                }
                None => return Ok(Written::End),
            }
        }
    }

    /// Starts a response when its prefix has arrived. The server does not compress it, because the
    /// call did not ask for it.
    fn begin(&mut self) -> Option<(Object, usize)> {
        let mut length = self.received.get(1..PREFIX_BYTES)?;
        let length = length.get_u32() as usize;
        self.received.advance(PREFIX_BYTES);
        Some((Object::default(), length))
    }
}

fn stream<S>(pieces: S) -> ReplyBody
where
    S: tokio_stream::Stream<Item = Result<Vec<u8>, Status>> + Send + 'static,
{
    use futures_util::StreamExt;
    let frames = pieces.map(|piece| piece.map(|piece| Frame::data(Bytes::from(piece))));
    ReplyBody::Tonic(tonic::body::Body::new(StreamBody::new(frames)))
}

/// An HTTP response with the header that etcd sets for successful calls.
fn succeeded(body: ReplyBody) -> Response<ReplyBody> {
    let mut response = respond(StatusCode::OK, Vec::new());
    *response.body_mut() = body;
    let name = HeaderName::from_static("grpc-metadata-content-type");
    response.headers_mut().insert(name, HeaderValue::from_static(CONTENT_TYPE));
    response
}
