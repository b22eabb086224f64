//! A snapshot contains the store at one revision; other files are rejected for the right reason.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::path::Path;

use decube_engine::{
    Access, AuthRequest, Command, Engine, Import, KeyRange, LeaseId, Options, Permission,
    PutRequest, Record, Revision, Storage, User,
};
use decube_etcd_snapshot::{Error, SnapshotWriter, read};

fn engine() -> Engine {
    Engine::open(Options::new(Storage::Memory)).unwrap()
}

fn put(engine: &Engine, key: &str, value: &[u8]) {
    let put = PutRequest {
        key: key.as_bytes().to_vec().into(),
        value: value.to_vec().into(),
        ..PutRequest::default()
    };
    engine.execute(Command::Put(put)).unwrap();
}

fn finish(snapshot: &mut SnapshotWriter) -> Vec<u8> {
    let mut file = Vec::new();
    loop {
        let bytes = snapshot.take(10_000).unwrap();
        if bytes.is_empty() {
            return file;
        }
        file.extend(bytes);
    }
}

fn read_bytes(bytes: &[u8]) -> Result<Import, Error> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    std::fs::write(&path, bytes).unwrap();
    read(&path)
}

fn short(records: &[Record]) -> Vec<(String, i64)> {
    let one = |record: &Record| {
        (String::from_utf8_lossy(record.key()).into_owned(), record.mod_revision().0)
    };
    records.iter().map(one).collect()
}

#[test]
fn a_snapshot_has_the_store_as_of_its_start() {
    let engine = engine();
    engine.execute(Command::LeaseGrant { id: LeaseId(-7), ttl_s: 60 }).unwrap();
    for (key, value) in [("b", "1"), ("a", "1"), ("b", "2"), ("a", "2")] {
        put(&engine, key, value.as_bytes());
    }
    engine.execute(Command::Compact(Revision(3))).unwrap();
    let mut snapshot = SnapshotWriter::open(&engine, "3.7.0").unwrap();
    put(&engine, "later", b"1");
    engine.execute(Command::Compact(Revision(6))).unwrap();
    let file = finish(&mut snapshot);
    assert_eq!(file.len() as u64, snapshot.size_bytes() + 32);
    let Import { revision, compact_revision, leases, records, .. } = read_bytes(&file).unwrap();
    assert_eq!((revision, compact_revision), (Revision(5), Revision(3)));
    assert_eq!(leases, [(LeaseId(-7), 60)]);
    let expected = [("b", 2), ("a", 3), ("b", 4), ("a", 5)];
    assert_eq!(short(&records), expected.map(|(key, revision)| (key.to_owned(), revision)));
}

#[test]
fn users_and_roles_are_read_back() {
    let engine = engine();
    let range = KeyRange { key: "a".into(), end: "b".into() };
    let permission = Some(Permission { access: Access::Write, range });
    let (role, user) = ("writer".to_owned(), "alice".to_owned());
    let password = "$2a$10$hash".into();
    let alice = User { name: user.clone(), password, ..User::default() };
    for request in [
        AuthRequest::AddRole(role.clone()),
        AuthRequest::GrantPermission { role: role.clone(), permission },
        AuthRequest::AddUser(alice),
        AuthRequest::GrantRole { user, role },
    ] {
        engine.execute(Command::Auth(request)).unwrap();
    }
    let file = finish(&mut SnapshotWriter::open(&engine, "3.7.0").unwrap());
    let import = read_bytes(&file).unwrap();
    let auth = engine.auth();
    assert_eq!((import.auth.revision, import.auth.enabled), (auth.revision(), false));
    assert!(import.users.iter().rev().eq(&auth.contents()[1..]), "{:?}", import.users);
}

#[test]
fn any_damage_of_a_snapshot_is_noticed() {
    let engine = engine();
    (0..200).for_each(|number| put(&engine, &format!("key/{number}"), b"value"));
    let file = finish(&mut SnapshotWriter::open(&engine, "3.7.0").unwrap());
    for at in (0..file.len()).step_by(997).chain([file.len() - 1]) {
        let mut damaged = file.clone();
        damaged[at] ^= 1;
        let error = read_bytes(&damaged).unwrap_err().to_string();
        assert_eq!(error, "it is damaged: its SHA-256 differs from the one at its end", "{at}");
    }
    for length in [0, 1, 100, 4_096, 20_000, file.len() - 33] {
        let error = read_bytes(&file[..length]).unwrap_err();
        assert!(
            matches!(error, Error::Damaged { .. } | Error::Foreign { .. }),
            "{length}: {error}"
        );
    }
}

#[test]
fn the_error_names_the_kind_of_another_file() {
    let text = |bytes: &[u8]| read_bytes(bytes).unwrap_err().to_string();
    assert_eq!(text(b"\x1f\x8b\x08 anything"), "it is compressed with gzip: unpack it first");
    assert_eq!(text(b"\x28\xb5\x2f\xfd anything"), "it is compressed with zstd: unpack it first");
    let foreign = "it is not a database or a snapshot of etcd: ";
    assert_eq!(text(&[7; 9_000]), format!("{foreign}bbolt's header is missing"));
    let directory = tempfile::tempdir().unwrap();
    let error = read(directory.path()).unwrap_err().to_string();
    assert!(error.starts_with(&format!("{foreign}it is a directory")), "{error}");
    assert!(matches!(read(Path::new("/absent")), Err(Error::Io(_))));
}
