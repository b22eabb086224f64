//! A response in chunks, each read when the client has taken the previous one.
//!
//! A chunk is encoded in pieces, like a long response. So a list of any length takes the memory of
//! one chunk's references and one piece.

use bytes::{BufMut, Bytes, BytesMut};
use http::HeaderMap;
use http_body::Frame;
use prost::Message;
use prost::encoding::{self, WireType};
use tonic::{Code, Status};

use super::body::good_trailers;
use super::pieces::Pieces;
use super::unary::prefix;
use crate::metrics::OpenStream;
use crate::wire::etcdserverpb::RangeResponse;

/// Field number of `RangeStreamResponse.range_response`.
const RANGE_RESPONSE_TAG: u32 = 1;

/// The chunks of a response; an error is the last item.
pub(crate) type Chunks = Box<dyn Iterator<Item = Result<RangeResponse, Status>> + Send>;

/// The unsent part of a response.
pub(crate) struct Chunked {
    chunks: Chunks,
    /// The unsent part of the current chunk.
    pieces: Option<Pieces>,
    open: OpenStream,
}

impl Chunked {
    pub(super) fn new(chunks: Chunks, open: OpenStream) -> Self {
        Self { chunks, pieces: None, open }
    }

    /// The next frame, and whether it is the last.
    pub(super) fn next(&mut self) -> (Frame<Bytes>, bool) {
        loop {
            if let Some(piece) = self.pieces.as_mut().and_then(Iterator::next) {
                return (Frame::data(piece), false);
            }
            let pieces = match self.chunks.next() {
                Some(Ok(chunk)) => self.pieces_of(chunk),
                Some(Err(status)) => Err(status),
                None => {
                    self.open.end(Code::Ok);
                    return (Frame::trailers(good_trailers()), true);
                }
            };
            match pieces {
                Ok(pieces) => self.pieces = Some(pieces),
                Err(status) => {
                    self.open.end(status.code());
                    return (Frame::trailers(trailers(&status)), true);
                }
            }
        }
    }

    /// Encodes a chunk inside its message.
    fn pieces_of(&self, chunk: RangeResponse) -> Result<Pieces, Status> {
        let length = chunk.encoded_len();
        let mut key = BytesMut::with_capacity(16);
        encoding::encode_key(RANGE_RESPONSE_TAG, WireType::LengthDelimited, &mut key);
        encoding::encode_varint(length as u64, &mut key);
        let mut head = BytesMut::with_capacity(32);
        head.put_slice(&prefix(key.len() + length, self.open.call())?);
        head.put(key);
        Ok(Pieces::new(&head, length, chunk))
    }
}

pub(super) fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    // This fails only for texts that are not valid in a header; then only the code is sent.
    if let Err(unfit) = status.add_header(&mut trailers) {
        tracing::debug!(%unfit, "cannot send the text of a status");
    }
    trailers
}
