//! Files that are written can be read, and damaged ones are rejected without a panic.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;

use decube_bbolt::{Database, Error, FileWriter, PlannedBucket, TreeWriter};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

type Items = BTreeMap<Vec<u8>, Vec<u8>>;

fn write(buckets: &[(&'static str, Items)]) -> Vec<u8> {
    let planned = buckets.iter().map(|(name, items)| {
        let mut tree = TreeWriter::counting();
        for (key, value) in items {
            tree.push(key, value);
        }
        PlannedBucket { name, tree: tree.finish() }
    });
    let mut writer = FileWriter::new(planned.collect());
    let mut bytes = Vec::new();
    for (_, items) in buckets {
        for (key, value) in items {
            writer.push(key, value);
            if writer.ready_bytes() > 10_000 {
                bytes.extend(writer.take());
            }
        }
        writer.end_bucket();
    }
    bytes.extend(writer.take());
    assert_eq!(bytes.len() as u64, writer.size_bytes());
    bytes
}

fn read(bytes: &[u8]) -> Result<Vec<(String, Items)>, Error> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    read_file(file)
}

fn read_file(file: File) -> Result<Vec<(String, Items)>, Error> {
    let mut database = Database::open(file)?;
    let mut found = Vec::new();
    for bucket in database.buckets()? {
        let mut items = Items::new();
        database.read(&bucket, |key, value| {
            items.insert(key.to_vec(), value.to_vec());
            Ok::<_, Error>(())
        })?;
        found.push((String::from_utf8_lossy(&bucket.name).into_owned(), items));
    }
    Ok(found)
}

fn numbered(count: u64, value_bytes: usize) -> Items {
    (0..count).map(|number| (number.to_be_bytes().to_vec(), vec![7; value_bytes])).collect()
}

fn items() -> impl Strategy<Value = Items> {
    let value = prop_oneof![8 => vec(any::<u8>(), 0..200), 1 => vec(any::<u8>(), 4_000..20_000)];
    btree_map(vec(any::<u8>(), 1..60), value, 0..300)
}

#[test]
fn trees_of_all_heights_are_read_back() {
    for count in [0, 1, 2, 100, 30_000] {
        let buckets = [("a", numbered(count, 20)), ("b", numbered(3, 10_000))];
        let found = read(&write(&buckets)).unwrap();
        assert!(found.iter().map(|(_, items)| items).eq(buckets.iter().map(|(_, items)| items)));
    }
}

#[test]
fn a_value_of_many_pages_is_read_back() {
    let buckets = [("a", numbered(3, 3 << 20))];
    assert_eq!(read(&write(&buckets)).unwrap()[0].1, buckets[0].1);
}

#[test]
fn a_shorter_file_is_truncated_and_another_one_is_foreign() {
    let bytes = write(&[("a", numbered(1_000, 20))]);
    let short = read(&bytes[..bytes.len() - 1]);
    assert!(matches!(short, Err(Error::Truncated { .. })), "{short:?}");
    assert!(matches!(read(b"SQLite format 3"), Err(Error::Foreign)));
    assert!(matches!(read(&[0; 10_000]), Err(Error::Foreign)));
}

#[test]
fn items_that_share_bytes_are_rejected() {
    let mut bytes = write(&[("a", numbered(3, 1_200))]);
    let header = |page: &&mut [u8]| page[8..12] == [2, 0, 3, 0];
    let leaf = bytes.chunks_mut(4_096).find(header).unwrap();
    let value_bytes = 16 + 12;
    leaf[value_bytes..value_bytes + 4].copy_from_slice(&3_600_u32.to_le_bytes());
    let error = read(&bytes).unwrap_err();
    assert!(error.to_string().contains("overlap"), "{error}");
}

#[test]
fn the_second_meta_page_replaces_a_damaged_first_one() {
    let buckets = [("a", numbered(10, 20))];
    let mut bytes = write(&buckets);
    bytes[20] ^= 1;
    assert_eq!(read(&bytes).unwrap()[0].1, buckets[0].1);
    bytes[4_096 + 20] ^= 1;
    assert!(matches!(read(&bytes), Err(Error::Foreign)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn any_content_is_read_back(first in items(), second in items()) {
        let buckets = [("first", first), ("second", second)];
        let found = read(&write(&buckets)).unwrap();
        prop_assert!(found.iter().map(|(_, items)| items).eq(buckets.iter().map(|(_, items)| items)));
    }

    /// Values have no checksum in bbolt, so damage may remain unnoticed here; it must not cause a
    /// panic, a loop or a huge allocation.
    #[test]
    fn damage_never_panics(
        items in items(),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..8),
    ) {
        let mut bytes = write(&[("a", items)]);
        // The meta pages have a checksum; damage the pages after them.
        let body = &mut bytes[8_192..];
        for (at, byte) in damage {
            let at = at.index(body.len());
            // Most of the structure is at the beginning of pages.
            body[at - at % 4_096 + at % 64] = byte;
        }
        let _ = read(&bytes);
    }
}
