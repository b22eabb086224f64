//! Encodes the messages of a watch stream; all that are ready are sent in one piece.
//!
//! With many watchers of one key on a stream, most messages contain the events of the previous one
//! with another watch id. These events are encoded once, and copied within the piece.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use decube_engine::{Events, Revision, WatchId};
use prost::Message;
use prost::encoding;
use tonic::Status;

use crate::convert;
use crate::grpc::{self, PREFIX_BYTES};
use crate::metrics::Call;
use crate::wire::etcdserverpb::{ResponseHeader, WatchResponse};

/// A piece of this size is sent.
const PIECE_BYTES: usize = 64 << 10;

/// Minimum capacity of a piece.
const ROOM_BYTES_MIN: usize = 256;

/// Field numbers of `WatchResponse`.
const HEADER_TAG: u32 = 1;
const WATCH_ID_TAG: u32 = 2;
const EVENTS_TAG: u32 = 11;

/// A piece that is being filled.
#[derive(Default)]
pub(crate) struct Outgoing {
    piece: Vec<u8>,
    /// The last events in the piece, and their position.
    events: Option<(Events, Range<usize>)>,
    /// The revision and position of the last header.
    header: Option<(Revision, Range<usize>)>,
    last_bytes: usize,
}

impl Outgoing {
    pub(crate) fn is_empty(&self) -> bool {
        self.piece.is_empty()
    }

    /// Whether the piece must be sent before more is added.
    pub(crate) fn is_full(&self) -> bool {
        self.piece.len() >= PIECE_BYTES
    }

    /// Returns the piece and starts a new one.
    pub(crate) fn take(&mut self) -> Bytes {
        self.events = None;
        self.header = None;
        self.last_bytes = self.piece.len();
        Bytes::from(std::mem::take(&mut self.piece))
    }

    pub(crate) fn add(&mut self, response: &WatchResponse, call: Call<'_>) -> Result<(), Status> {
        let begin = self.begin();
        response.encode_raw(&mut self.piece);
        self.end(begin, call)
    }

    /// Adds a message that contains only events. `header` is not called if the previous message has
    /// the same revision.
    pub(crate) fn add_events(
        &mut self,
        (id, revision): (WatchId, Revision),
        events: Events,
        header: impl FnOnce() -> Option<ResponseHeader>,
        call: Call<'_>,
    ) -> Result<(), Status> {
        let begin = self.begin();
        self.put_header(revision, header);
        if id.0 != 0 {
            encoding::int64::encode(WATCH_ID_TAG, &id.0, &mut self.piece);
        }
        self.put_events(events);
        self.end(begin, call)
    }

    fn put_header(&mut self, revision: Revision, header: impl FnOnce() -> Option<ResponseHeader>) {
        let begin = self.piece.len();
        match &self.header {
            Some((same, at)) if *same == revision => self.piece.extend_from_within(at.clone()),
            _ => {
                let header = header().unwrap_or_default();
                encoding::message::encode(HEADER_TAG, &header, &mut self.piece);
                self.header = Some((revision, begin..self.piece.len()));
            }
        }
    }

    fn put_events(&mut self, events: Events) {
        match &self.events {
            Some((same, at)) if same.are_shared_with(&events) => {
                self.piece.extend_from_within(at.clone());
            }
            _ => {
                let begin = self.piece.len();
                for event in events.iter() {
                    let event = convert::event(event.clone());
                    encoding::message::encode(EVENTS_TAG, &event, &mut self.piece);
                }
                self.events = Some((events, begin..self.piece.len()));
            }
        }
    }

    /// Reserves space for a message's prefix; returns its position.
    fn begin(&mut self) -> usize {
        if self.piece.is_empty() {
            self.piece.reserve(self.last_bytes.clamp(ROOM_BYTES_MIN, PIECE_BYTES));
        }
        let begin = self.piece.len();
        self.piece.put_bytes(0, PREFIX_BYTES);
        begin
    }

    fn end(&mut self, begin: usize, call: Call<'_>) -> Result<(), Status> {
        let prefix = grpc::prefix(self.piece.len() - begin - PREFIX_BYTES, call)?;
        if let Some(target) = self.piece.get_mut(begin..begin + PREFIX_BYTES) {
            target.copy_from_slice(&prefix);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use decube_engine::{Event, LeaseId, Record, Version};

    use super::*;
    use crate::grpc::Method;
    use crate::metrics::{Counters, Direction};

    fn events(key: &str, value_bytes: usize) -> Events {
        let put = Record::put(&Version {
            key: key.as_bytes(),
            value: &vec![b'v'; value_bytes],
            create_revision: Revision(2),
            mod_revision: Revision(3),
            sub_revision: 0,
            version: 2,
            lease: LeaseId::NONE,
        });
        let deleted = Record::tombstone(key.as_bytes(), Revision(4), 0);
        Events::from(vec![
            Event { record: put.clone(), previous: None },
            Event { record: deleted, previous: Some(put) },
        ])
    }

    fn header(revision: i64) -> ResponseHeader {
        ResponseHeader { cluster_id: 7, member_id: 8, revision, raft_term: 9 }
    }

    fn response(id: i64, revision: i64, events: Events) -> WatchResponse {
        WatchResponse {
            header: Some(header(revision)),
            watch_id: id,
            events: events.into_iter().map(convert::event).collect(),
            ..WatchResponse::default()
        }
    }

    /// Checks that the pieces are equal to the separately encoded messages.
    fn check(messages: &[(i64, i64, Events)]) -> Vec<Bytes> {
        let (mut outgoing, counters) = (Outgoing::default(), Counters::default());
        let call = Call { counters: &counters, method: Method::Watch };
        let (mut pieces, mut expected) = (Vec::new(), Vec::new());
        for (id, revision, events) in messages {
            let of = (WatchId(*id), Revision(*revision));
            let added = outgoing.add_events(of, events.clone(), || Some(header(*revision)), call);
            added.expect("short enough");
            let response = response(*id, *revision, events.clone());
            expected.extend(grpc::framed(&response.encode_to_vec().into()));
            if outgoing.is_full() {
                pieces.push(outgoing.take());
            }
        }
        pieces.push(outgoing.take());
        assert_eq!(pieces.concat(), expected);
        let bytes = expected.len() - PREFIX_BYTES * messages.len();
        assert_eq!(counters.sent_bytes.get(), bytes as u64);
        let sent = counters.messages(Method::Watch, Direction::Sent);
        assert_eq!(sent, messages.len() as u64);
        pieces
    }

    #[test]
    fn copied_events_are_equal_to_encoded_ones() {
        let (one, other) = (events("one", 10), events("other", 300));
        check(&[
            (0, 4, one.clone()),
            (1, 4, one.clone()),
            (-7, 4, one.clone()),
            (2, 5, one.clone()),
            (300, 5, other.clone()),
            (3, 5, one.clone()),
            (3, 4, events("one", 10)),
        ]);
        let pieces = check(&(0..1_000).map(|id| (id, 4, other.clone())).collect::<Vec<_>>());
        assert!(pieces.len() > 5, "{}", pieces.len());
        assert!(pieces.iter().all(|piece| piece.len() < PIECE_BYTES + 1_000));
    }

    #[test]
    fn a_message_without_events_is_added() {
        let (mut outgoing, counters) = (Outgoing::default(), Counters::default());
        let call = Call { counters: &counters, method: Method::Watch };
        let created = WatchResponse { created: true, ..response(1, 3, events("key", 1)) };
        outgoing.add(&created, call).expect("short enough");
        assert_eq!(outgoing.take(), grpc::framed(&created.encode_to_vec().into()));
        assert!(outgoing.is_empty());
    }
}
