//! Reads the messages of a request body.

use std::pin::Pin;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::stream::unfold;
use http_body::Body;
use http_body_util::BodyExt;
use tokio::time::Instant;
use tokio_stream::Stream;
use tonic::Status;

use super::receive_limits::ReceiveLimits;

/// Prefix of each message: a byte for "compressed", and the length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Messages as a stream; do not poll it after an error.
pub(crate) type MessageStream = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// Reads messages in order. A message that arrives in one frame, as nearly all do, is not copied.
pub(crate) struct Messages<B> {
    body: B,
    /// Data that was received and not returned yet.
    received: Bytes,
    limits: Arc<ReceiveLimits>,
    /// Time limit of the current message, if it did not arrive at once.
    due: Option<Instant>,
}

impl<B> Messages<B>
where
    B: Body<Data = Bytes> + Unpin,
{
    pub(crate) fn new(body: B, limits: Arc<ReceiveLimits>) -> Self {
        Self { body, received: Bytes::new(), limits, due: None }
    }

    /// Whether data or the end of the body has arrived, without waiting.
    pub(crate) fn has_started(&mut self) -> bool {
        self.wait_for_data().now_or_never().is_some()
    }

    /// The next message, without its prefix; `None`: the client sends no more.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if !self.wait_for_data().await? {
            return Ok(None);
        }
        self.due = None;
        self.receive(PREFIX_BYTES).await?;
        let compressed = self.received.get_u8();
        let length = self.received.get_u32() as usize;
        self.limits.check_length(length)?;
        self.receive(length).await?;
        let message = self.received.split_to(length);
        Ok(Some(if compressed == 0 { message } else { self.limits.inflate(&message)? }))
    }

    pub(crate) fn stream(self) -> MessageStream
    where
        B: Send + 'static,
        B::Error: Send,
    {
        Box::pin(unfold(self, |mut messages| async move {
            let message = messages.next().await.transpose()?;
            Some((message, messages))
        }))
    }

    /// Waits until data is available; false: the body has ended. Can be cancelled without losing
    /// data.
    async fn wait_for_data(&mut self) -> Result<bool, Status> {
        while self.received.is_empty() {
            match self.next_data().await? {
                Some(data) => self.received = data,
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    fn has_ended(&self) -> bool {
        self.received.is_empty() && self.body.is_end_stream()
    }

    /// Reads to the end of the body, where no more data may come.
    async fn end(&mut self) -> Result<(), Status> {
        while self.received.is_empty() {
            if self.body.is_end_stream() {
                return Ok(());
            }
            match self.next_data().await? {
                Some(data) => self.received = data,
                None => return Ok(()),
            }
        }
        Err(Status::unimplemented("grpc: a unary call takes one message"))
    }

    /// Waits until this many bytes are available.
    async fn receive(&mut self, length: usize) -> Result<(), Status> {
        if self.received.len() >= length {
            return Ok(());
        }
        let (limits, mut due) = (Arc::clone(&self.limits), self.due);
        let received = limits.with_timeout(&mut due, self.receive_rest(&limits, length)).await;
        self.due = due;
        received
    }

    async fn receive_rest(&mut self, limits: &ReceiveLimits, length: usize) -> Result<(), Status> {
        let mut room = limits.reserve(self.received.len())?;
        let mut buffer = BytesMut::from(std::mem::take(&mut self.received));
        while buffer.len() < length {
            let data = self.next_data().await?.ok_or_else(cut_short)?;
            room.grow(data.len())?;
            buffer.put(data);
        }
        self.received = buffer.freeze();
        Ok(())
    }

    async fn next_data(&mut self) -> Result<Option<Bytes>, Status> {
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(|_reset| Status::cancelled("context canceled"))?;
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }
}

/// Reads the message of a unary request, without its prefix.
pub(crate) async fn read_message<B>(body: B, limits: &Arc<ReceiveLimits>) -> Result<Bytes, Status>
where
    B: Body<Data = Bytes> + Unpin,
{
    let mut messages = Messages::new(body, Arc::clone(limits));
    let message = messages.next().await?.ok_or_else(cut_short)?;
    // Reads to the end of the body, because the transport would otherwise reset a stream that the
    // client has not half-closed yet. The message takes buffer space during this.
    if !messages.has_ended() {
        let _room = limits.reserve(message.len())?;
        let mut due = messages.due;
        limits.with_timeout(&mut due, messages.end()).await?;
    }
    Ok(message)
}

fn cut_short() -> Status {
    Status::internal("grpc: the message ends before its length")
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;
    use std::future::ready;
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll};
    use std::time::Duration;

    use http_body::Frame;
    use http_body_util::StreamBody;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;
    use tonic::Code;

    use super::*;

    /// A body that arrives in these parts, and then ends or stays open.
    struct Pieces {
        pieces: VecDeque<Bytes>,
        ends: bool,
    }

    impl Body for Pieces {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            match self.pieces.pop_front() {
                None if !self.ends => Poll::Pending,
                piece => Poll::Ready(piece.map(|piece| Ok(Frame::data(piece)))),
            }
        }
    }

    fn body(pieces: &[&'static [u8]], ends: bool) -> Pieces {
        Pieces { pieces: pieces.iter().copied().map(Bytes::from_static).collect(), ends }
    }

    fn limits() -> Arc<ReceiveLimits> {
        Arc::new(ReceiveLimits::new(8, 8, Duration::from_secs(60)))
    }

    async fn check(pieces: &[&'static [u8]], expected: Result<&'static [u8], tonic::Code>) {
        let message = read_message(body(pieces, true), &limits()).await;
        let expected = expected.map(Bytes::from_static);
        assert_eq!(message.map_err(|status| status.code()), expected, "{pieces:?}");
    }

    #[tokio::test(flavor = "current_thread")]
    async fn a_message_is_read_wherever_it_is_split() {
        check(&[b"\0\0\0\0\x02ab"], Ok(b"ab")).await;
        check(&[b"\0\0\0", b"\0\x02a", b"b"], Ok(b"ab")).await;
        check(&[b"\0\0\0\0\0"], Ok(b"")).await;
        check(&[b"\0\0\0\0\x02ab", b""], Ok(b"ab")).await;
    }

    #[tokio::test(flavor = "current_thread")]
    async fn invalid_and_additional_messages_are_rejected() {
        check(&[], Err(tonic::Code::Internal)).await;
        check(&[b"\0\0\0\0\x02a"], Err(tonic::Code::Internal)).await;
        check(&[b"\0\0\0\0\x01ab"], Err(tonic::Code::Unimplemented)).await;
        check(&[b"\0\0\0\0\x01a", b"b"], Err(tonic::Code::Unimplemented)).await;
        check(&[b"\x01\0\0\0\x01a"], Err(tonic::Code::Unimplemented)).await;
        check(&[b"\0\0\0\0\x09"], Err(tonic::Code::ResourceExhausted)).await;
    }

    #[tokio::test(flavor = "current_thread")]
    async fn several_messages_are_read_wherever_they_are_split() {
        for cuts in [
            &[b"\0\0\0\0\x02ab\0\0\0\0\0\0\0\0\0\x01c" as &'static [u8]] as &[_],
            &[b"\0\0" as &[u8], b"\0\0\x02a", b"b\0\0\0\0\0\0", b"", b"\0\0\0\x01", b"c"],
        ] {
            let mut messages = Messages::new(body(cuts, true), limits());
            for expected in [b"ab" as &[u8], b"", b"c"] {
                assert_eq!(messages.next().await.expect("a message").as_deref(), Some(expected));
            }
            assert!(messages.next().await.expect("the end").is_none());
        }
    }

    #[tokio::test(flavor = "current_thread")]
    async fn incomplete_messages_share_buffer_space_and_release_it() {
        let limits = limits();
        let half: &[&[u8]] = &[b"\0\0\0\0\x07", b"abcde"];
        let endless: &[&[u8]] = &[b"\0\0\0\0\x05abcde"];
        let whole: &[&[u8]] = &[b"\0\0\0\0\x04", b"abc", b"d"];
        let shed = async || {
            let message = read_message(body(whole, true), &limits).await;
            message.err().map(|status| (status.code(), status.message().to_owned()))
        };
        for begun in [half, endless] {
            let mut first = pin!(read_message(body(begun, false), &limits));
            tokio::select! {
                biased;
                _ = &mut first => panic!("an incomplete message was returned"),
                () = ready(()) => {}
            }
            let too_many = "etcdserver: too many requests".to_owned();
            assert_eq!(shed().await, Some((Code::ResourceExhausted, too_many)));
        }
        assert_eq!(shed().await, None);
        assert_eq!(shed().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_incomplete_message_has_a_time_limit_and_a_pause_between_messages_has_none() {
        let message = read_message(body(&[b"\0\0\0\0\x07", b"abc"], false), &limits()).await;
        assert_eq!(message.expect_err("it never ends").code(), Code::DeadlineExceeded);
        let message = read_message(body(&[b"\0\0\0\0\x01a"], false), &limits()).await;
        assert_eq!(message.expect_err("its call never ends").code(), Code::DeadlineExceeded);
        let mut messages = Messages::new(body(&[b"\0\0\0\0\x01a"], false), limits());
        assert_eq!(messages.next().await.expect("a message").as_deref(), Some(&b"a"[..]));
        let silent = tokio::time::timeout(Duration::from_hours(24), messages.next()).await;
        assert!(silent.is_err(), "the time between two messages is not limited");
    }
    #[tokio::test(start_paused = true)]
    async fn the_time_limit_covers_the_whole_message() {
        for rest in [b"\0\0\x07a", b"\0\0\x01a"] {
            let (sender, frames) = mpsc::channel(1);
            let body = StreamBody::new(ReceiverStream::new(frames));
            let sending = async {
                for (delay_s, part) in [(0, b"\0\0" as &[u8]), (40, rest)] {
                    tokio::time::sleep(Duration::from_secs(delay_s)).await;
                    let frame = Frame::data(Bytes::from_static(part));
                    sender.send(Ok::<_, Infallible>(frame)).await.expect("it is read");
                }
                std::future::pending::<()>().await;
            };
            let (began, limits) = (Instant::now(), limits());
            let read = tokio::select! {
                read = read_message(body, &limits) => read,
                () = sending => unreachable!("it never ends"),
            };
            assert_eq!(read.expect_err("it never ends").code(), Code::DeadlineExceeded);
            assert_eq!(began.elapsed(), Duration::from_secs(60));
        }
    }
}
