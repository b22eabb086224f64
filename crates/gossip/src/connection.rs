//! Batches on a TCP connection.
//!
//! Each side first sends random numbers. Both are part of what the frames authenticate, as are the
//! direction and the number of a frame, so recorded frames are invalid on another connection.

use std::io;
use std::sync::Arc;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::batch::{Batch, METADATA_BYTES_MAX, decode_metadata, encode_metadata};
use crate::fields::Malformed;
use crate::frames::{Kind, Sealer};
use crate::rejections::Rejection;

const RANDOM_BYTES: usize = 16;
/// The size of a frame with the largest metadata and its owner's address.
const FRAME_BYTES_MAX: usize = METADATA_BYTES_MAX + 1024;

/// Why a connection ended early.
#[derive(Debug, Error)]
pub(crate) enum Failure {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("it closed the connection; its log has the reason")]
    Closed,
    #[error("a frame was refused: {0}")]
    Rejected(Rejection),
}

impl From<Malformed> for Failure {
    fn from(_: Malformed) -> Self {
        Self::Rejected(Rejection::Malformed)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Dialer,
    Server,
}

impl Side {
    fn other(self) -> Self {
        if self == Self::Dialer { Self::Server } else { Self::Dialer }
    }
}

struct Direction {
    sender: Side,
    frames: u32,
}

pub(crate) struct Connection {
    stream: TcpStream,
    sealer: Arc<Sealer>,
    /// The random numbers of the dialer, then those of the server.
    random: [u8; 2 * RANDOM_BYTES],
    sent: Direction,
    received: Direction,
}

impl Connection {
    pub(crate) async fn open(
        mut stream: TcpStream,
        side: Side,
        sealer: Arc<Sealer>,
    ) -> Result<Self, Failure> {
        stream.set_nodelay(true)?;
        let mut own = [0; RANDOM_BYTES];
        SystemRandom::new().fill(&mut own).expect("the operating system has random numbers");
        stream.write_all(&own).await?;
        let mut others = [0; RANDOM_BYTES];
        stream.read_exact(&mut others).await?;
        let (dialer, server) = if side == Side::Dialer { (own, others) } else { (others, own) };
        let mut random = [0; 2 * RANDOM_BYTES];
        random.iter_mut().zip(dialer.into_iter().chain(server)).for_each(|(to, from)| *to = from);
        Ok(Self {
            stream,
            sealer,
            random,
            sent: Direction { sender: side, frames: 0 },
            received: Direction { sender: side.other(), frames: 0 },
        })
    }

    /// Returns the number of frames.
    pub(crate) async fn send(&mut self, batch: &Batch) -> Result<u64, Failure> {
        let mut buffer = Vec::new();
        self.put_frame(&mut buffer, Kind::Members, &batch.encode_members()?);
        for (owner, metadata) in &batch.metadata_list {
            self.put_frame(&mut buffer, Kind::Metadata, &encode_metadata(owner, metadata)?);
        }
        self.stream.write_all(&buffer).await?;
        Ok(1 + batch.metadata_list.len() as u64)
    }

    /// Returns nothing if the other side closed the connection.
    pub(crate) async fn receive(&mut self) -> Result<Option<Batch>, Failure> {
        let Some(members) = self.get_frame(Kind::Members).await? else { return Ok(None) };
        let (mut batch, metadata_list) = Batch::decode_members(&members)?;
        for _ in 0..metadata_list {
            let metadata = self.get_frame(Kind::Metadata).await?.ok_or(Rejection::Malformed);
            batch.metadata_list.push(decode_metadata(&metadata.map_err(Failure::Rejected)?)?);
        }
        Ok(Some(batch))
    }

    fn put_frame(&mut self, buffer: &mut Vec<u8>, kind: Kind, message: &[u8]) {
        let context = context(&self.random, &mut self.sent);
        let frame = self.sealer.seal(kind, &context, message);
        let length = u32::try_from(frame.len()).expect("cards are limited");
        buffer.extend_from_slice(&length.to_be_bytes());
        buffer.extend_from_slice(&frame);
    }

    async fn get_frame(&mut self, kind: Kind) -> Result<Option<Vec<u8>>, Failure> {
        let length = match self.stream.read_u32().await {
            Ok(length) => length as usize,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        if length > FRAME_BYTES_MAX {
            return Err(Failure::Rejected(Rejection::Malformed));
        }
        // The buffer grows with the bytes that arrive, not with the length that was sent.
        let mut frame = Vec::new();
        (&mut self.stream).take(length as u64).read_to_end(&mut frame).await?;
        let context = context(&self.random, &mut self.received);
        self.sealer.open(kind, &context, &frame).map(Some).map_err(Failure::Rejected)
    }
}

/// The associated data that a frame's encryption authenticates.
fn context(random: &[u8; 2 * RANDOM_BYTES], direction: &mut Direction) -> Vec<u8> {
    direction.frames += 1;
    let side = [u8::from(direction.sender == Side::Dialer)];
    [&random[..], &side, &direction.frames.to_be_bytes()].concat()
}
