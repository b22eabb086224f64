//! Checks the headers of calls before h2 reads them: h2 rejects some without need and buffers too
//! much of others.
//!
//! A header frame is held until [`authority`] can decide about it. That is at most one frame, which
//! h2 would hold as well.

mod authority;
mod block;
mod huffman;
mod unfinished;

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::ReadBuf;

use self::authority::fix_authority;
pub use self::unfinished::HeaderRoom;
use self::unfinished::Unfinished;
use super::frames::{CONTINUATION, FrameHead, FrameScanner, HEADERS};

/// Longer frames are passed on unchanged; h2 rejects them.
const FRAME_BYTES_MAX: u32 = 16 << 10;

/// Read size for the rest of held headers.
const MISSING_BYTES_MAX: usize = 2 << 10;

/// Checks and repairs a client's header frames before h2 reads them.
pub struct Headers {
    scanner: FrameScanner,
    /// The first part of an incomplete header frame.
    held: Vec<u8>,
    head: Option<FrameHead>,
    /// Number of bytes of `held` that were passed on.
    released: usize,
    unfinished: Unfinished,
}

impl Headers {
    /// `preface_bytes`: the number of bytes before the first frame.
    #[must_use]
    pub fn new(preface_bytes: usize, room: Arc<HeaderRoom>) -> Self {
        Self {
            scanner: FrameScanner::after(preface_bytes),
            held: Vec::new(),
            head: None,
            released: 0,
            unfinished: Unfinished::new(room),
        }
    }

    /// Reads checked bytes. `read` reads the socket, and tells whether the client may use HTTP/2.
    pub fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        mut read: impl FnMut(&mut Context<'_>, &mut ReadBuf<'_>) -> Poll<io::Result<bool>>,
    ) -> Poll<io::Result<()>> {
        let filled = self.poll_fill(buffer, |part| read(context, part));
        if filled.is_pending() && self.unfinished.poll_late(context).is_ready() {
            let late = io::Error::other("the rest of the headers did not arrive in time");
            return Poll::Ready(Err(late));
        }
        filled
    }

    fn poll_fill(
        &mut self,
        buffer: &mut ReadBuf<'_>,
        mut read: impl FnMut(&mut ReadBuf<'_>) -> Poll<io::Result<bool>>,
    ) -> Poll<io::Result<()>> {
        while !self.release(buffer) {
            if let Some(missing) = self.missing() {
                let mut room = [0; MISSING_BYTES_MAX];
                let room = room.get_mut(..missing.min(MISSING_BYTES_MAX)).unwrap_or_default();
                let mut part = ReadBuf::new(room);
                ready!(read(&mut part))?;
                self.resume(part.filled());
                continue;
            }
            let before = buffer.filled().len();
            let may_be_http2 = ready!(read(buffer))?;
            let received = buffer.filled_mut().get_mut(before..).unwrap_or_default();
            if received.is_empty() || !may_be_http2 {
                break;
            }
            let forwarded = self.receive(received)?;
            buffer.set_filled(before + forwarded);
            if forwarded > 0 {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Checks received bytes in place, and returns how many of them to pass on; the rest is held.
    /// An error ends the connection.
    fn receive(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut at = 0;
        while let Some(head) = self.scanner.next(bytes, &mut at) {
            if matches!(head.kind, HEADERS | CONTINUATION) {
                self.unfinished.see(head)?;
            }
            if head.kind != HEADERS || head.payload_bytes > FRAME_BYTES_MAX {
                continue;
            }
            let end = bytes.len().min(at + head.payload_bytes as usize);
            let Some(payload) = bytes.get_mut(at..end) else { continue };
            if !fix_authority(head, payload) {
                self.held = payload.to_vec();
                self.head = Some(head);
                // Skips to the end of these bytes, which is inside the frame.
                let held_from = at;
                self.scanner.next(bytes, &mut at);
                return Ok(held_from);
            }
        }
        Ok(bytes.len())
    }

    /// Number of bytes to receive before anything is passed on; `None`: nothing is held.
    fn missing(&self) -> Option<usize> {
        self.head.map(|_| self.scanner.payload_left())
    }

    /// Takes more bytes of the held frame; no bytes: the client sends nothing more.
    fn resume(&mut self, bytes: &[u8]) {
        self.scanner.next(bytes, &mut 0);
        self.held.extend_from_slice(bytes);
        self.head =
            self.head.filter(|head| !bytes.is_empty() && !fix_authority(*head, &mut self.held));
    }

    /// Passes held bytes on; false: there are none.
    fn release(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        if self.head.is_some() || self.held.is_empty() {
            return false;
        }
        let rest = self.held.get(self.released..).unwrap_or_default();
        let taken = rest.len().min(buffer.remaining());
        buffer.put_slice(rest.get(..taken).unwrap_or_default());
        self.released += taken;
        if self.released == self.held.len() {
            self.held = Vec::new();
            self.released = 0;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use std::time::Duration;

    use super::authority::tests::IMPOSSIBLE;
    use super::*;
    use crate::frames::{DATA, END_HEADERS, PADDED, WITH_PRIORITY};

    /// `:method: POST`, `:scheme: http`.
    const BEFORE: &[u8] = b"\x83\x86";
    /// A path, and a field with a literal name.
    const AFTER: &[u8] = b"\x44\x02/a\x40\x01x\x08a,b,c,d,";
    /// A frame of the `nth` call.
    fn frame(nth: usize, kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let payload_bytes = u32::try_from(payload.len()).unwrap();
        let stream = u32::try_from(2 * nth + 1).unwrap();
        let head = FrameHead { payload_bytes, kind, flags, stream };
        [&head.encode()[..], payload].concat()
    }

    /// A literal with the name `:authority` of the static table.
    fn literal(value: &[u8], is_huffman: bool) -> Vec<u8> {
        let length = u8::try_from(value.len()).unwrap();
        [&[0x41, u8::from(is_huffman) << 7 | length], value].concat()
    }

    fn headers() -> Headers {
        Headers::new(0, Arc::new(HeaderRoom::new(1, Duration::from_secs(1))))
    }

    /// The bytes that h2 receives when the input arrives in parts.
    fn forwarded(bytes: &[u8], mut cuts: impl Iterator<Item = usize>) -> Vec<u8> {
        let mut headers = headers();
        let (mut rest, mut all) = (bytes, Vec::new());
        let mut released = [0; 7];
        while !rest.is_empty() {
            let cut = cuts.next().unwrap().min(headers.missing().unwrap_or(usize::MAX));
            let (piece, later) = rest.split_at(rest.len().min(cut));
            rest = later;
            if headers.missing().is_some() {
                headers.resume(piece);
            } else {
                let mut piece = piece.to_vec();
                let forwarded = headers.receive(&mut piece).expect("room");
                all.extend_from_slice(&piece[..forwarded]);
            }
            if rest.is_empty() && headers.missing().is_some() {
                headers.resume(&[]);
            }
            loop {
                let mut buffer = ReadBuf::new(&mut released);
                if !headers.release(&mut buffer) {
                    break;
                }
                all.extend_from_slice(buffer.filled());
            }
        }
        all
    }

    /// Checks that the value is replaced by one of the same length, wherever the bytes are split.
    fn check(before: &[u8], value: &[u8], after: &[u8]) {
        let bytes = [before, value, after].concat();
        let whole = forwarded(&bytes, [bytes.len()].into_iter());
        assert_eq!(whole.len(), bytes.len());
        assert!(whole.starts_with(before) && whole.ends_with(after), "{whole:x?}");
        assert_ne!(whole, bytes);
        for cut in 1..bytes.len() {
            assert_eq!(
                forwarded(&bytes, std::iter::once(cut).chain(std::iter::repeat(1_000))),
                whole,
                "cut at {cut}"
            );
            assert_eq!(forwarded(&bytes, std::iter::repeat(cut)), whole, "in pieces of {cut}");
        }
    }

    #[test]
    fn only_an_invalid_authority_is_replaced_wherever_the_data_is_split() {
        for (value, is_huffman) in
            [(IMPOSSIBLE[0], true), (IMPOSSIBLE[1], true), (b"a:1,b:2", false)]
        {
            let block = [BEFORE, &literal(value, is_huffman), AFTER].concat();
            let other = frame(0, DATA, 0, b"\x41\x03a,b");
            for (flags, around) in [
                (0, (&b""[..], &b""[..])),
                (PADDED, (b"\x03", b"\0\0\0")),
                (WITH_PRIORITY, (b"\0\0\0\x01\xff", b"")),
                (PADDED | WITH_PRIORITY, (b"\x01\0\0\0\x01\xff", b"\0")),
            ] {
                let payload = [around.0, &block, around.1].concat();
                let bytes = [&other, &frame(0, HEADERS, flags | END_HEADERS, &payload), &other[..]];
                let bytes = bytes.concat();
                let at = bytes.windows(value.len()).position(|window| window == value).unwrap();
                check(&bytes[..at], value, &bytes[at + value.len()..]);
            }
        }
    }

    #[test]
    fn a_value_that_continues_after_the_frame_is_not_changed() {
        for padding in [&b"\0"[..], b"\x02\0\0"] {
            let block = [&b"\x41\x09a,b"[..], &padding[1..]].concat();
            let payload = [&padding[..1], &block].concat();
            let bytes = frame(0, HEADERS, PADDED | END_HEADERS, &payload);
            assert_eq!(forwarded(&bytes, std::iter::repeat(3)), bytes);
        }
        let long = frame(0, HEADERS, END_HEADERS, &vec![b'a'; FRAME_BYTES_MAX as usize + 1]);
        assert_eq!(forwarded(&long, std::iter::repeat(1_000)), long);
    }

    proptest! {
        #[test]
        fn valid_authorities_are_not_changed(
            value in "[a-z0-9.-]{1,40}(:[0-9]{1,4})?",
            before in vec(prop_oneof![Just(0x83_u8), Just(0x86), Just(0xbe)], 0..4),
            cuts in vec(1_usize..30, 1..100),
        ) {
            let block = [&before[..], &literal(value.as_bytes(), false), AFTER].concat();
            let calls = (0..3).flat_map(|nth| frame(nth, HEADERS, END_HEADERS, &block));
            let bytes: Vec<u8> = calls.collect();
            prop_assert_eq!(forwarded(&bytes, cuts.into_iter().cycle()), bytes);
        }

        #[test]
        fn any_bytes_keep_their_length(
            payloads in vec((vec(any::<u8>(), 0..60), any::<u8>()), 0..6),
            rest in vec(any::<u8>(), 0..9),
            cuts in vec(1_usize..30, 1..100),
        ) {
            let calls = payloads.iter().enumerate();
            let frames = calls.flat_map(|(nth, (payload, flags))| {
                frame(nth, HEADERS, flags | END_HEADERS, payload)
            });
            let bytes: Vec<u8> = frames.chain(rest).collect();
            let whole = forwarded(&bytes, [bytes.len()].into_iter());
            let cut = forwarded(&bytes, cuts.into_iter().cycle());
            prop_assert_eq!(cut.len(), bytes.len());
            prop_assert_eq!(cut, whole);
        }
    }
}
