//! A connection from its preface to its end: the turns of its task, and its deadlines.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderMap, Request, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

use crate::budget::{Account, Charge};
use crate::frame::{ConnectionError, ErrorCode, Frame, StreamId};
use crate::head::{HeadBuilder, InvalidHead};
use crate::hpack::Decoder;
use crate::incoming::Incoming;
use crate::limits::Limits;
use crate::output::Output;
use crate::pings::Pings;
use crate::reader::Reader;
use crate::shutdown::Shutdown;
use crate::stream::Responder;
use crate::streams::Streams;
use crate::timer::Timer;

/// A turn reads at most so often into a buffer of this size. Then other connections get theirs.
const READS_MAX: usize = 4;
const READ_BYTES: usize = 16 << 10;

/// Most turns change less, and need not take the lock of the budget.
const CHARGE_STEP_BYTES: usize = 4 << 10;

/// How long a client may take to accept the last frames.
const LAST_FRAMES_TIME: Duration = Duration::from_secs(20);

/// Serves connections with the same limits.
pub struct Server {
    limits: Limits,
}

impl Server {
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self { limits }
    }

    /// Serves a connection, from which `received` was already read. The caller closes the socket,
    /// and runs this in [`Account::run`].
    ///
    /// `accept` returns the responder of a request, or `None` to refuse it, so that the client can
    /// repeat it. After `shutdown`, the connection ends with its last response.
    pub async fn serve<R: Responder>(
        &self,
        socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
        received: &[u8],
        account: &Account,
        shutdown: impl Future<Output = ()>,
        accept: impl FnMut(Request<Incoming>) -> Option<R>,
    ) -> io::Result<()> {
        let now = Instant::now();
        let mut reader = Reader::new(&self.limits, account.clone(), now);
        let mut connection = Connection::new(&self.limits, accept, account.charge(), now);
        let (mut shutdown, mut timer) = (pin!(shutdown), Timer::default());
        let ended = match reader.feed(received, |frame| connection.handle(frame, now)) {
            Err(error) => Err(connection.fail(error)),
            Ok(()) => {
                poll_fn(|context| {
                    if !connection.shutdown.has_begun()
                        && shutdown.as_mut().poll(context).is_ready()
                    {
                        connection.shutdown.begin(&mut connection.output);
                    }
                    connection.poll_turn(socket, &mut reader, &mut timer, context)
                })
                .await
            }
        };
        let Connection { streams, mut output, mut charge, .. } = connection;
        drop((streams, reader));
        charge.set(output.held_bytes());
        // Only an end that we have announced with a GOAWAY is worth a wait.
        if ended.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::InvalidData) {
            return ended;
        }
        let last_frames = poll_fn(|context| output.poll_send(socket, context));
        let sent = timeout(LAST_FRAMES_TIME, last_frames).await;
        ended.and(sent.unwrap_or_else(|late| Err(late.into())))
    }
}

struct Connection<'a, R, A> {
    limits: &'a Limits,
    accept: A,
    decoder: Decoder,
    streams: Streams<R>,
    output: Output,
    pings: Pings,
    shutdown: Shutdown,
    /// What the connection holds between its turns.
    charge: Charge,
}

impl<'a, R, A> Connection<'a, R, A>
where
    R: Responder,
    A: FnMut(Request<Incoming>) -> Option<R>,
{
    fn new(limits: &'a Limits, accept: A, charge: Charge, now: Instant) -> Self {
        Self {
            limits,
            accept,
            decoder: Decoder::default(),
            streams: Streams::new(limits),
            output: Output::new(limits),
            pings: Pings::new(limits, now),
            shutdown: Shutdown::new(limits),
            charge,
        }
    }

    /// Reads, advances the streams, and writes. Ready at the end of the connection.
    fn poll_turn(
        &mut self,
        socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
        reader: &mut Reader,
        timer: &mut Timer,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let now = Instant::now();
        self.streams.signals.begin_turn();
        let may_read = self.may_read();
        if may_read && self.poll_receive(socket, reader, now, context)?.is_ready() {
            return Poll::Ready(Ok(()));
        }
        let response_bytes = self.output.response_bytes();
        self.streams.advance(now, &mut self.output).map_err(|error| self.fail(error))?;
        if self.output.response_bytes() != response_bytes {
            self.shutdown.note_response(now);
        }
        let deadline = self.enforce_deadlines(reader, now)?;
        if self.shutdown.is_complete() {
            return Poll::Ready(Ok(()));
        }
        // Responders may have used up the task's budget.
        let sending = unconstrained(poll_fn(|context| self.output.poll_send(socket, context)));
        let sent = pin!(sending).poll(context);
        if let Poll::Ready(Err(error)) = sent {
            return Poll::Ready(Err(error));
        }
        self.update_charge(reader);
        if deadline.is_some_and(|deadline| timer.has_passed(deadline, context))
            || (!may_read && self.may_read())
            || self.streams.has_work(&self.output)
            || self.streams.signals.poll_signal(context).is_ready()
        {
            continue_after_others(context);
        }
        Poll::Pending
    }

    fn update_charge(&mut self, reader: &Reader) {
        let Self { decoder, streams, output, charge, .. } = self;
        let buffers = reader.held_bytes() + decoder.held_bytes() + output.held_bytes();
        let bytes = buffers + streams.held_bytes();
        charge.set(bytes - bytes % CHARGE_STEP_BYTES);
    }

    /// A client must wait if it causes frames or work faster than the connection handles them.
    fn may_read(&self) -> bool {
        !self.output.is_congested() && self.streams.backlog() <= self.limits.streams_max as usize
    }

    /// Handles the frames that have arrived. Ready when the client has closed the connection.
    fn poll_receive(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        reader: &mut Reader,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut room = [MaybeUninit::uninit(); READ_BYTES];
        for reads in 0..READS_MAX {
            let mut buffer = ReadBuf::uninit(&mut room);
            if Pin::new(&mut *socket).poll_read(context, &mut buffer)?.is_pending() {
                return Poll::Pending;
            }
            match buffer.filled() {
                [] if reads == 0 => return Poll::Ready(Ok(())),
                // The requests before the end get their turn.
                [] => break,
                bytes => {
                    self.pings.note_activity(now);
                    let handled = reader.feed(bytes, |frame| self.handle(frame, now));
                    handled.map_err(|error| self.fail(error))?;
                }
            }
        }
        continue_after_others(context);
        Poll::Pending
    }

    fn handle(&mut self, frame: Frame<'_>, now: Instant) -> Result<(), ConnectionError> {
        let Self { streams, output, .. } = self;
        match frame {
            Frame::Headers { stream, block, is_last, .. } => {
                self.receive_headers(stream, block, is_last)?;
            }
            Frame::Data { stream, bytes, padding, is_last } => {
                streams.receive_data(stream, (bytes, padding), is_last, output)?;
            }
            Frame::WindowUpdate { stream, increment } => {
                streams.receive_window_update(stream, increment, output)?;
            }
            Frame::Reset { stream } => streams.receive_reset(stream)?,
            Frame::Settings(settings) => {
                if let Some(bytes) = settings.header_table_bytes {
                    output.encoder.limit_table(bytes as usize);
                }
                if let Some(bytes) = settings.initial_window_bytes {
                    streams.set_initial_window(bytes, output);
                }
                output.settings_ack();
            }
            Frame::Ping(payload) => {
                self.pings.receive(payload, !streams.is_empty(), now, output)?;
            }
            Frame::PingAck(payload) => self.shutdown.receive_ping_ack(payload, output),
            Frame::GoAway => self.shutdown.begin(output),
            Frame::Continuation { .. } | Frame::Ignored => {}
        }
        Ok(())
    }

    fn receive_headers(
        &mut self,
        id: StreamId,
        block: &[u8],
        is_last: bool,
    ) -> Result<(), ConnectionError> {
        let mut head = HeadBuilder::new(self.limits.header_bytes_max as usize);
        self.decoder.decode(block, |field| head.add(field))?;
        let output = &mut self.output;
        if !self.streams.begin(id)? {
            return self.streams.receive_trailers(id, is_last && head.are_trailers(), output);
        }
        if !self.shutdown.accept(id) {
            output.reset(id, ErrorCode::RefusedStream);
            return Ok(());
        }
        let opened = match head.finish() {
            Ok(head) => self.streams.open((id, head, is_last), self.limits, &mut self.accept),
            Err(InvalidHead::Malformed) => Err(ErrorCode::Protocol),
            Err(InvalidHead::TooLarge) => {
                let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
                output.headers(id, Some(status), &HeaderMap::new(), true);
                if is_last { Ok(()) } else { Err(ErrorCode::NoError) }
            }
        };
        if let Err(code) = opened {
            output.reset(id, code);
        }
        Ok(())
    }

    /// Acts on the deadlines that have passed, and returns the next.
    fn enforce_deadlines(&mut self, reader: &Reader, now: Instant) -> io::Result<Option<Instant>> {
        if reader.deadline().is_some_and(|deadline| deadline <= now) {
            let reason = "the preface or the rest of the headers did not arrive";
            return Err(io::Error::new(io::ErrorKind::TimedOut, reason));
        }
        let Self { limits, streams, output, pings, shutdown, .. } = self;
        let deadlines = [
            reader.deadline(),
            limits.stall_timeout.and_then(|timeout| streams.reset_stalled(timeout, now, output)),
            pings.acknowledge_bdp(now, output),
            pings.keep_alive(now, output)?,
            streams.is_empty().then(|| shutdown.advance_while_idle(now, output)).flatten(),
        ];
        Ok(deadlines.into_iter().flatten().min())
    }

    fn fail(&mut self, error: ConnectionError) -> io::Error {
        self.output.goaway(self.shutdown.last_accepted(), error.0, error.1);
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Gives the task another turn. Unlike a plain wake-up, the runtime first looks for ready sockets.
fn continue_after_others(context: &mut Context<'_>) {
    let _ = pin!(yield_now()).poll(context);
}
