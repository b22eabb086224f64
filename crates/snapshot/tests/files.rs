//! Files written and read by threads contain every byte in order, and have the right digests.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Cursor, ErrorKind, Read};
use std::path::PathBuf;

use decube_snapshot::{Digest, FileRead, FilesAhead, PartsWriter, Sha256, Stopped};

const PART_BYTES: usize = 300_000;

fn content(length: usize) -> Vec<u8> {
    (0_u32..)
        .flat_map(|number| number.wrapping_mul(2_654_435_761).to_le_bytes())
        .take(length)
        .collect()
}

fn sha256(bytes: &[u8]) -> Sha256 {
    let mut digest = Digest::new();
    digest.update(bytes);
    digest.finish()
}

struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, number: usize) -> PathBuf {
        self.0.path().join(number.to_string())
    }

    /// Writes bytes in pieces to as many files as needed.
    fn write(&self, whole: &[u8], part_bytes: usize, piece_bytes: usize) -> (PartsWriter, usize) {
        let mut pieces = whole.chunks(piece_bytes);
        let mut writer = PartsWriter::start().unwrap();
        for number in 0.. {
            let file = File::create(self.path(number)).unwrap();
            let make = |mut space: Vec<u8>| {
                space.clear();
                space.extend_from_slice(pieces.next().unwrap_or_default());
                Ok::<_, ()>(space)
            };
            let part = writer.write(file, part_bytes, make).unwrap();
            let written = std::fs::read(self.path(number)).unwrap();
            assert_eq!((part.bytes, part.sha256), (written.len() as u64, sha256(&written)));
            if part.last {
                return (writer, number + 1);
            }
            assert_eq!(written.len(), part_bytes);
        }
        unreachable!("numbers do not end");
    }
}

#[test]
fn all_parts_but_the_last_are_full_and_nothing_is_missing() {
    let nothing_left = 2 * PART_BYTES;
    for (length, parts) in [(0, 1), (1, 1), (nothing_left, 2), (nothing_left + 1, 3)] {
        for piece_bytes in [100_000, 70_001, 5 * PART_BYTES] {
            let (scratch, whole) = (Scratch::new(), content(length));
            let (writer, count) = scratch.write(&whole, PART_BYTES, piece_bytes);
            let paths = (0..count).map(|number| scratch.path(number));
            let read: Vec<u8> = paths.flat_map(|path| std::fs::read(path).unwrap()).collect();
            assert!(read == whole, "{length} bytes in pieces of {piece_bytes}");
            assert_eq!(count, parts, "{length} bytes in pieces of {piece_bytes}");
            assert_eq!(writer.sha256(), sha256(&whole));
        }
    }
}

#[test]
fn a_long_part_is_synced_several_times() {
    let (scratch, whole) = (Scratch::new(), vec![7; 20 << 20]);
    let (_, count) = scratch.write(&whole, 1 << 30, 1 << 20);
    assert!(count == 1 && std::fs::read(scratch.path(0)).unwrap() == whole);
}

#[test]
fn a_failed_write_is_reported() {
    let scratch = Scratch::new();
    std::fs::write(scratch.path(0), b"").unwrap();
    let only_read = File::open(scratch.path(0)).unwrap();
    let endless = |_| Ok::<_, ()>(vec![7; 1 << 20]);
    let stopped = PartsWriter::start().unwrap().write(only_read, 1 << 30, endless).unwrap_err();
    assert!(matches!(stopped, Stopped::Io(error) if error.raw_os_error().is_some()));
}

#[test]
fn an_error_of_the_producer_ends_the_stream() {
    let scratch = Scratch::new();
    let file = File::create(scratch.path(0)).unwrap();
    let mut left = 12;
    let stopped = PartsWriter::start().unwrap().write(file, 1 << 30, |_| {
        left -= 1;
        if left > 0 { Ok(vec![7; 1 << 20]) } else { Err("ended") }
    });
    assert!(matches!(stopped, Err(Stopped::Rejected("ended"))));
}

#[test]
fn a_dropped_writer_ends_its_threads() {
    let scratch = Scratch::new();
    let endless = |_| Ok::<_, ()>(vec![7; 1 << 20]);
    let mut writer = PartsWriter::start().unwrap();
    let part = writer.write(File::create(scratch.path(0)).unwrap(), 5 << 20, endless).unwrap();
    assert_eq!((part.bytes, part.last), (5 << 20, false));
    // Pieces of the next part have already been sent.
    let short = writer.write(File::create(scratch.path(1)).unwrap(), 1 << 20, endless);
    assert!(matches!(short, Err(Stopped::Io(error)) if error.kind() == ErrorKind::InvalidInput));
    let later = writer.write(File::create(scratch.path(1)).unwrap(), 5 << 20, endless);
    assert!(matches!(later, Err(Stopped::Io(_))), "after an error nothing more is written");
}

#[test]
fn a_failed_write_of_a_later_part_is_reported() {
    let scratch = Scratch::new();
    let mut writer = PartsWriter::start().unwrap();
    let endless = |_| Ok::<_, ()>(vec![7; 1 << 20]);
    writer.write(File::create(scratch.path(0)).unwrap(), 5 << 20, endless).unwrap();
    let only_read = File::open(scratch.path(0)).unwrap();
    let stopped = writer.write(only_read, 5 << 20, endless).unwrap_err();
    assert!(matches!(stopped, Stopped::Io(error) if error.raw_os_error().is_some()));
}

#[test]
fn an_error_of_the_producer_in_the_next_part_ends_the_stream() {
    let scratch = Scratch::new();
    let mut writer = PartsWriter::start().unwrap();
    let mut left = 7;
    let stopped = writer.write(File::create(scratch.path(0)).unwrap(), 5 << 20, |_| {
        left -= 1;
        if left > 0 { Ok(vec![7; 1 << 20]) } else { Err("ended") }
    });
    assert!(matches!(stopped, Err(Stopped::Rejected("ended"))));
    let endless = |_| Ok::<_, ()>(vec![7; 1 << 20]);
    let later = writer.write(File::create(scratch.path(1)).unwrap(), 5 << 20, endless);
    assert!(matches!(later, Err(Stopped::Io(_))), "it gets no digest of the part before");
}

#[test]
fn no_more_buffers_are_kept_than_are_reused() {
    let (scratch, mut addresses) = (Scratch::new(), HashSet::new());
    let mut writer = PartsWriter::start().unwrap();
    for number in 0..60 {
        let file = File::create(scratch.path(number)).unwrap();
        // The ends of pieces and parts differ, so every part cuts a piece in two.
        let part = writer.write(file, PART_BYTES, |mut space: Vec<u8>| {
            space.resize(70_001, 7);
            addresses.insert(space.as_ptr().addr());
            Ok::<_, ()>(space)
        });
        assert!(!part.unwrap().last);
    }
    assert!(addresses.len() < 40, "pieces lay in {} places", addresses.len());
}

#[test]
fn files_are_read_completely_one_after_the_other() {
    let mut files = FilesAhead::start().unwrap();
    let contents = [0, 1, 1 << 20, (6 << 20) + 5, 7].map(content);
    for digested in [true, false] {
        for content in &contents[..2] {
            files.expect(Cursor::new(content.clone()), digested).unwrap();
        }
        for number in 0..contents.len() {
            if let Some(next) = contents.get(number + 2) {
                files.expect(Cursor::new(next.clone()), digested).unwrap();
            }
            let whole = &contents[number];
            let mut read = Vec::new();
            let take = |bytes: &[u8]| {
                read.extend_from_slice(bytes);
                Ok::<_, ()>(())
            };
            let done = files.take(take).unwrap();
            let sha256 = digested.then(|| sha256(whole));
            assert_eq!(done, FileRead { bytes: whole.len() as u64, sha256 });
            assert!(read == *whole);
        }
    }
    // Without a queued file `take` fails and does not wait.
    assert!(matches!(files.take(|_| Ok::<_, ()>(())), Err(Stopped::Io(_))));
}

#[test]
fn an_error_of_the_consumer_ends_the_reading() {
    let mut files = FilesAhead::start().unwrap();
    files.expect(io::repeat(7), true).unwrap();
    files.expect(io::repeat(8), true).unwrap();
    let mut left = 3;
    let stopped = files.take(|_| {
        left -= 1;
        if left > 0 { Ok(()) } else { Err("enough") }
    });
    assert!(matches!(stopped, Err(Stopped::Rejected("enough"))));
    assert!(matches!(files.take(|_| Ok::<_, ()>(())), Err(Stopped::Io(_))));
    assert!(files.expect(io::empty(), true).is_err());
}

#[test]
fn dropping_the_reader_ends_unused_files() {
    let mut files = FilesAhead::start().unwrap();
    let expected = (0..64).take_while(|_| files.expect(io::repeat(7), true).is_ok()).count();
    assert!((2..10).contains(&expected), "{expected} files are expected at once");
    drop(files);
}

#[test]
fn a_failed_read_is_reported_and_the_next_file_is_read() {
    struct Broken;
    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(ErrorKind::PermissionDenied.into())
        }
    }
    let mut files = FilesAhead::start().unwrap();
    files.expect(io::repeat(7).take(3 << 20).chain(Broken), true).unwrap();
    files.expect(io::repeat(7).take(5), false).unwrap();
    let stopped = files.take(|_| Ok::<_, ()>(()));
    assert!(
        matches!(stopped, Err(Stopped::Io(error)) if error.kind() == ErrorKind::PermissionDenied)
    );
    assert_eq!(files.take(|_| Ok::<_, ()>(())).unwrap(), FileRead { bytes: 5, sha256: None });
}
