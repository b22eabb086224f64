use std::time::Duration;

use super::frame::{self, FramePosition};
use super::{FileKind, Stamp, dump, header};
use crate::entry::Entry;
use crate::record::{Record, Version};
use crate::types::{Alarm, AlarmKind, LeaseId, Revision};

fn put(revision: i64, value: &[u8]) -> Entry {
    let revision = Revision(revision);
    let record = Record::put(&Version {
        key: b"key",
        value,
        create_revision: revision,
        mod_revision: revision,
        sub_revision: 0,
        version: 1,
        lease: LeaseId(9),
    });
    Entry::Write { revision, records: vec![record, Record::tombstone(b"gone", revision, 1)] }
}

/// Recorded bytes of every kind of frame, of headers and of a dump's parts. If this test fails, the
/// format has changed: raise the version, keep reading version 1, and describe the change in
/// `docs/internals/store-format.md`.
#[test]
fn the_bytes_of_format_version_1_are_as_recorded() {
    let id = LeaseId(-2);
    let expires_at = Duration::from_nanos(77);
    let entries = [
        put(5, b"value"),
        Entry::LeaseGrant { id, ttl_s: 60, expires_at },
        Entry::LeaseKeepAlive { id, expires_at },
        Entry::LeaseEnd { id, revision: Revision(5) },
        Entry::Compact { revision: Revision(3) },
        Entry::Alarm { alarm: Alarm { member_id: 4, kind: AlarmKind::NoSpace }, raised: true },
    ];
    let wall = Duration::from_nanos(99);
    let stamp = Stamp { sequence: 17, term: 1, wall, revision: Revision(5) };
    let position = FramePosition { salt: 0x0403_0201, in_commit: 2, stamp };
    let mut bytes = Vec::new();
    for entry in &entries {
        frame::encode(&mut bytes, &position, entry).unwrap();
    }
    frame::encode_closed(&mut bytes, &position);
    for kind in [FileKind::StoreIds, FileKind::Segment, FileKind::Checkpoint] {
        bytes.extend(header::sample(kind).encode());
    }
    bytes.extend(dump::sample());
    let text: String = bytes
        .chunks(32)
        .flat_map(|line| line.iter().map(|byte| format!("{byte:02x}")).chain(["\n".to_owned()]))
        .collect();
    assert_eq!(text, include_str!("format_v1.hex"), "bytes now:\n{text}");
}
