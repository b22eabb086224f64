//! A client that sends any frames. Its tests pause the time.

use std::sync::Arc;
use std::time::Duration;

use decube_http2::{Limits, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use crate::served::{Served, TIMEOUT};

pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;

pub(crate) const END_STREAM: u8 = 1;
pub(crate) const ACK: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;
pub(crate) const PADDED: u8 = 8;

pub(crate) const NO_ERROR: u32 = 0;
pub(crate) const PROTOCOL_ERROR: u32 = 1;
pub(crate) const INTERNAL_ERROR: u32 = 2;
pub(crate) const FLOW_CONTROL_ERROR: u32 = 3;
pub(crate) const STREAM_CLOSED: u32 = 5;
pub(crate) const FRAME_SIZE_ERROR: u32 = 6;
pub(crate) const REFUSED_STREAM: u32 = 7;
pub(crate) const COMPRESSION_ERROR: u32 = 9;
pub(crate) const ENHANCE_YOUR_CALM: u32 = 11;

pub(crate) const SOCKET_BYTES: usize = 1 << 20;

/// A frame of the server. The flag of `Headers` and `Data` is `END_STREAM`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Received {
    Headers(u32, bool),
    Data(u32, usize, bool),
    Reset(u32, u32),
    WindowUpdate(u32, usize),
    SettingsAck,
    Ping([u8; 8]),
    PingAck([u8; 8]),
    GoAway(u32, u32),
    Other,
    Closed,
}

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A literal of less than 127 bytes, which no table keeps.
pub(crate) fn field(name: &str, value: &str) -> Vec<u8> {
    let string = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    [vec![0], string(name), string(value)].concat()
}

pub(crate) fn block(path: &str) -> Vec<u8> {
    [field(":method", "POST"), field(":scheme", "http"), field(":path", path)].concat()
}

/// The headers of a request whose body follows.
pub(crate) fn post(stream: u32, path: &str) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, stream, &block(path))
}

pub(crate) fn get(stream: u32, path: &str) -> Vec<u8> {
    frame(HEADERS, END_HEADERS | END_STREAM, stream, &block(path))
}

/// As many frames as the data needs.
pub(crate) fn data(stream: u32, bytes: usize) -> Vec<u8> {
    vec![b'x'; bytes].chunks(16 << 10).flat_map(|chunk| frame(DATA, 0, stream, chunk)).collect()
}

pub(crate) fn window_update(stream: u32, increment: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, stream, &increment.to_be_bytes())
}

pub(crate) fn initial_window(bytes: u32) -> Vec<u8> {
    frame(SETTINGS, 0, 0, &[&[0, 4], &bytes.to_be_bytes()[..]].concat())
}

pub(crate) fn cancel(stream: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes())
}

/// The bytes of data that a stream has received.
pub(crate) fn data_bytes(frames: &[Received], stream: u32) -> usize {
    let bytes = |frame: &Received| match *frame {
        Received::Data(id, bytes, _) if id == stream => bytes,
        _ => 0,
    };
    frames.iter().map(bytes).sum()
}

pub(crate) struct Client {
    pub(crate) served: Served,
    pub(crate) socket: DuplexStream,
    /// The payload of the last HEADERS frame.
    pub(crate) last_block: Vec<u8>,
}

impl Client {
    /// Connects, and reads the server's preface.
    pub(crate) async fn new(limits: Limits) -> Self {
        Self::of(Arc::new(Server::new(limits))).await
    }

    pub(crate) async fn of(server: Arc<Server>) -> Self {
        Self::greet(Served::start(server, SOCKET_BYTES)).await
    }

    pub(crate) async fn greet((started, socket): (Served, DuplexStream)) -> Self {
        let mut client = Self::without_preface(started, socket);
        let preface = client.exchange(&[PREFACE.to_vec(), frame(SETTINGS, 0, 0, &[])]).await;
        assert_eq!(preface.last(), Some(&Received::SettingsAck));
        client
    }

    pub(crate) fn without_preface(served: Served, socket: DuplexStream) -> Self {
        Self { served, socket, last_block: Vec::new() }
    }

    /// Sends frames, and returns those that the server sends before time passes.
    pub(crate) async fn exchange(&mut self, frames: &[Vec<u8>]) -> Vec<Received> {
        // The server may have closed the connection.
        let _ = self.socket.write_all(&frames.concat()).await;
        let mut received = Vec::new();
        while received.last() != Some(&Received::Closed)
            && let Ok(frame) = timeout(Duration::from_millis(1), self.receive()).await
        {
            received.push(frame);
        }
        received
    }

    /// Waits for the next frame.
    pub(crate) async fn receive(&mut self) -> Received {
        let mut head = [0; 9];
        if self.socket.read_exact(&mut head).await.is_err() {
            return Received::Closed;
        }
        let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte));
        let mut payload = vec![0; number(&head[..3]) as usize];
        self.socket.read_exact(&mut payload).await.unwrap();
        let (stream, has_flag) = (number(&head[5..]), head[4] & 1 == 1);
        match head[3] {
            DATA => Received::Data(stream, payload.len(), has_flag),
            HEADERS => {
                self.last_block = payload;
                Received::Headers(stream, has_flag)
            }
            RST_STREAM => Received::Reset(stream, number(&payload)),
            SETTINGS if has_flag => Received::SettingsAck,
            PING if has_flag => Received::PingAck(payload.try_into().unwrap()),
            PING => Received::Ping(payload.try_into().unwrap()),
            GOAWAY => Received::GoAway(number(&payload[..4]), number(&payload[4..8])),
            WINDOW_UPDATE => Received::WindowUpdate(stream, number(&payload) as usize),
            _ => Received::Other,
        }
    }

    /// Returns the stream of the next response.
    pub(crate) async fn skip_to_headers(&mut self) -> u32 {
        loop {
            match timeout(TIMEOUT, self.receive()).await.unwrap() {
                Received::Headers(stream, _) => return stream,
                other => assert_ne!(other, Received::Closed),
            }
        }
    }

    /// Checks that a new request is served.
    pub(crate) async fn check_is_served(&mut self, stream: u32) {
        let response = self.exchange(&[get(stream, "/early")]).await;
        assert_eq!(response, [Received::Headers(stream, true)]);
    }
}
