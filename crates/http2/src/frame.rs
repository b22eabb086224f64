//! Parses single frames, and checks what needs no state (RFC 9113, sections 4 and 6).

/// The length of the payload in 3 bytes, the type, the flags and the stream.
pub(crate) const HEAD_BYTES: usize = 9;

/// The default of `SETTINGS_MAX_FRAME_SIZE`, which we use in both directions.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 16 << 10;

pub(crate) const DEFAULT_WINDOW_BYTES: i64 = 65_535;
pub(crate) const WINDOW_BYTES_MAX: i64 = (1 << 31) - 1;
pub(crate) const STREAM_ID_MAX: StreamId = (1 << 31) - 1;

pub(crate) type StreamId = u32;
pub(crate) type PingPayload = [u8; 8];

pub(crate) mod kind {
    pub(crate) const DATA: u8 = 0x0;
    pub(crate) const HEADERS: u8 = 0x1;
    pub(crate) const PRIORITY: u8 = 0x2;
    pub(crate) const RST_STREAM: u8 = 0x3;
    pub(crate) const SETTINGS: u8 = 0x4;
    pub(crate) const PUSH_PROMISE: u8 = 0x5;
    pub(crate) const PING: u8 = 0x6;
    pub(crate) const GOAWAY: u8 = 0x7;
    pub(crate) const WINDOW_UPDATE: u8 = 0x8;
    pub(crate) const CONTINUATION: u8 = 0x9;
}

pub(crate) mod flag {
    pub(crate) const ACK: u8 = 0x1;
    pub(crate) const END_STREAM: u8 = 0x1;
    pub(crate) const END_HEADERS: u8 = 0x4;
    pub(crate) const PADDED: u8 = 0x8;
    pub(crate) const PRIORITY: u8 = 0x20;
}

pub(crate) mod setting {
    pub(crate) const HEADER_TABLE_SIZE: u16 = 0x1;
    pub(crate) const ENABLE_PUSH: u16 = 0x2;
    pub(crate) const MAX_CONCURRENT_STREAMS: u16 = 0x3;
    pub(crate) const INITIAL_WINDOW_SIZE: u16 = 0x4;
    pub(crate) const MAX_FRAME_SIZE: u16 = 0x5;
    pub(crate) const MAX_HEADER_LIST_SIZE: u16 = 0x6;
}

/// Why a stream or a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorCode {
    NoError = 0x0,
    Protocol = 0x1,
    Internal = 0x2,
    FlowControl = 0x3,
    StreamClosed = 0x5,
    FrameSize = 0x6,
    RefusedStream = 0x7,
    Compression = 0x9,
    EnhanceYourCalm = 0xb,
}

/// An error that ends the connection. The client gets its code and text in a GOAWAY.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{1} ({0:?})")]
pub(crate) struct ConnectionError(pub(crate) ErrorCode, pub(crate) &'static str);

pub(crate) const fn protocol_error(reason: &'static str) -> ConnectionError {
    ConnectionError(ErrorCode::Protocol, reason)
}

const WRONG_LENGTH: ConnectionError =
    ConnectionError(ErrorCode::FrameSize, "a frame has the wrong length");

pub(crate) enum Frame<'a> {
    /// Flow control also counts the `padding`.
    Data {
        stream: StreamId,
        bytes: &'a [u8],
        padding: usize,
        is_last: bool,
    },
    Headers {
        stream: StreamId,
        block: &'a [u8],
        is_last: bool,
        is_continued: bool,
    },
    Continuation {
        stream: StreamId,
        block: &'a [u8],
        is_continued: bool,
    },
    Reset {
        stream: StreamId,
    },
    Settings(Settings),
    Ping(PingPayload),
    PingAck(PingPayload),
    GoAway,
    /// The stream 0 is the connection.
    WindowUpdate {
        stream: StreamId,
        increment: u32,
    },
    /// A priority, the acknowledgement of our settings, or an unknown type.
    Ignored,
}

/// The settings of a client that concern us.
#[derive(Default)]
pub(crate) struct Settings {
    /// The smallest, if the frame has several.
    pub(crate) header_table_bytes: Option<u32>,
    pub(crate) initial_window_bytes: Option<u32>,
}

impl<'a> Frame<'a> {
    /// Takes a frame from the front of `bytes`; `None` if it is incomplete.
    pub(crate) fn take(bytes: &mut &'a [u8]) -> Result<Option<Self>, ConnectionError> {
        let Some((head, rest)) = bytes.split_first_chunk::<HEAD_BYTES>() else { return Ok(None) };
        let [length_0, length_1, length_2, kind, flags, stream @ ..] = *head;
        let length = u32::from_be_bytes([0, length_0, length_1, length_2]) as usize;
        if length > PAYLOAD_BYTES_MAX {
            return Err(ConnectionError(ErrorCode::FrameSize, "a frame is larger than 16 KiB"));
        }
        let Some((payload, rest)) = rest.split_at_checked(length) else { return Ok(None) };
        *bytes = rest;
        Self::parse(kind, flags, without_reserved_bit(stream), payload).map(Some)
    }

    fn parse(
        kind: u8,
        flags: u8,
        stream: StreamId,
        payload: &'a [u8],
    ) -> Result<Self, ConnectionError> {
        let has = |flag| flags & flag != 0;
        let (is_last, is_continued) = (has(flag::END_STREAM), !has(flag::END_HEADERS));
        Ok(match kind {
            kind::SETTINGS | kind::PING | kind::GOAWAY if stream != 0 => {
                return Err(protocol_error("a frame of the connection names a stream"));
            }
            kind::DATA | kind::HEADERS | kind::PRIORITY | kind::RST_STREAM if stream == 0 => {
                return Err(protocol_error("a frame of a stream names none"));
            }
            kind::DATA => {
                let bytes = without_padding(flags, payload)?;
                Self::Data { stream, bytes, padding: payload.len() - bytes.len(), is_last }
            }
            kind::HEADERS => {
                let priority_bytes = if has(flag::PRIORITY) { 5 } else { 0 };
                let block = without_padding(flags, payload)?.get(priority_bytes..);
                Self::Headers { stream, block: block.ok_or(WRONG_LENGTH)?, is_last, is_continued }
            }
            kind::CONTINUATION => Self::Continuation { stream, block: payload, is_continued },
            kind::PRIORITY => exactly::<5>(payload).map(|_| Self::Ignored)?,
            kind::RST_STREAM => exactly::<4>(payload).map(|_| Self::Reset { stream })?,
            kind::SETTINGS if has(flag::ACK) => exactly::<0>(payload).map(|_| Self::Ignored)?,
            kind::SETTINGS => Self::Settings(Settings::parse(payload)?),
            kind::PUSH_PROMISE => return Err(protocol_error("a client cannot push")),
            kind::PING if has(flag::ACK) => Self::PingAck(exactly(payload)?),
            kind::PING => Self::Ping(exactly(payload)?),
            kind::GOAWAY => payload.first_chunk::<8>().map(|_| Self::GoAway).ok_or(WRONG_LENGTH)?,
            kind::WINDOW_UPDATE => {
                Self::WindowUpdate { stream, increment: without_reserved_bit(exactly(payload)?) }
            }
            _ => Self::Ignored,
        })
    }
}

impl Settings {
    fn parse(payload: &[u8]) -> Result<Self, ConnectionError> {
        let (entries, []) = payload.as_chunks::<6>() else { return Err(WRONG_LENGTH) };
        let mut settings = Self::default();
        for &[id_0, id_1, ref value @ ..] in entries {
            let value = u32::from_be_bytes(*value);
            match u16::from_be_bytes([id_0, id_1]) {
                setting::HEADER_TABLE_SIZE => {
                    let earlier = settings.header_table_bytes.unwrap_or(value);
                    settings.header_table_bytes = Some(value.min(earlier));
                }
                setting::INITIAL_WINDOW_SIZE if i64::from(value) > WINDOW_BYTES_MAX => {
                    return Err(ConnectionError(ErrorCode::FlowControl, "a window is too large"));
                }
                setting::INITIAL_WINDOW_SIZE => settings.initial_window_bytes = Some(value),
                setting::ENABLE_PUSH if value > 1 => {
                    return Err(protocol_error("SETTINGS_ENABLE_PUSH is not 0 or 1"));
                }
                setting::MAX_FRAME_SIZE if !(1 << 14..1 << 24).contains(&value) => {
                    return Err(protocol_error("SETTINGS_MAX_FRAME_SIZE is out of range"));
                }
                _ => {}
            }
        }
        Ok(settings)
    }
}

/// The head of a frame. `length` is at most [`PAYLOAD_BYTES_MAX`].
pub(crate) fn head(length: usize, kind: u8, flags: u8, stream: StreamId) -> [u8; HEAD_BYTES] {
    let [.., length_0, length_1, length_2] = length.to_be_bytes();
    let [stream_0, stream_1, stream_2, stream_3] = stream.to_be_bytes();
    [length_0, length_1, length_2, kind, flags, stream_0, stream_1, stream_2, stream_3]
}

fn exactly<const BYTES: usize>(payload: &[u8]) -> Result<[u8; BYTES], ConnectionError> {
    payload.try_into().map_err(|_| WRONG_LENGTH)
}

fn without_reserved_bit(number: [u8; 4]) -> u32 {
    u32::from_be_bytes(number) & STREAM_ID_MAX
}

fn without_padding(flags: u8, payload: &[u8]) -> Result<&[u8], ConnectionError> {
    if flags & flag::PADDED == 0 {
        return Ok(payload);
    }
    let (padding, rest) = payload.split_first().ok_or(WRONG_LENGTH)?;
    let content = rest.len().checked_sub(usize::from(*padding)).and_then(|end| rest.get(..end));
    content.ok_or(protocol_error("the padding is longer than its frame"))
}
