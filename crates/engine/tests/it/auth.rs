//! Users and roles: their durability, and the permissions of commands.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use decube_engine::vfs::{Crash, Faulty, Vfs as _};
use decube_engine::{
    Access, AuthCaller, AuthChange, AuthError, AuthRequest, AuthRole, Command, Completion, Engine,
    Error, InstallMode, KeyRange, LeaseId, LogLocation, Mailbox, Operation, Options, Permission,
    PutRequest, ROOT, Storage, TxnRequest, User,
};
use parking_lot::Mutex;

use crate::support::{self, put, put_request, range, range_to};

fn open(disk: &Faulty) -> Engine {
    let dir = PathBuf::from("/store");
    let vfs = Arc::new(disk.clone());
    let location = LogLocation { log_dir: dir.clone(), checkpoint_dir: dir, vfs };
    let mut options = Options::new(Storage::Log(location));
    options.segment_bytes = 1 << 17;
    Engine::open(options).unwrap()
}

fn change(engine: &Engine, request: AuthRequest) {
    engine.execute(Command::Auth(request)).unwrap();
}

fn user(name: &str, roles: &[&str]) -> User {
    let roles = roles.iter().map(|&role| role.to_owned()).collect();
    User { name: name.to_owned(), password: Bytes::from_static(b"$2"), no_password: false, roles }
}

/// Creates root, and alice who may write the keys from a to b and read those from a to c.
fn fill(engine: &Engine) {
    change(engine, AuthRequest::AddUser(user(ROOT, &[])));
    change(engine, AuthRequest::GrantRole { user: ROOT.into(), role: ROOT.into() });
    change(engine, AuthRequest::AddRole("reader".into()));
    for (access, end) in [(Access::Write, "b"), (Access::Read, "c")] {
        let permission = Some(Permission { access, range: range_to("a", end).into_range() });
        change(engine, AuthRequest::GrantPermission { role: "reader".into(), permission });
    }
    change(engine, AuthRequest::AddUser(user("alice", &[])));
    change(engine, AuthRequest::GrantRole { user: "alice".into(), role: "reader".into() });
    change(engine, AuthRequest::Enable);
}

fn contents(engine: &Engine) -> Vec<AuthChange> {
    engine.auth().contents()
}

#[derive(Default)]
struct TestMailbox(Mutex<Vec<Completion>>);

impl Mailbox for TestMailbox {
    fn deliver(&self, responses: Vec<Completion>) {
        self.0.lock().extend(responses);
    }
}

/// The error of a command of a user, if any.
fn try_as(engine: &Engine, name: &str, command: Command) -> Option<AuthError> {
    let revision = if name.is_empty() { 0 } else { engine.auth().revision() };
    let caller = Arc::new(AuthCaller { name: name.into(), revision, ..AuthCaller::default() });
    try_for(engine, caller, command)
}

fn try_for(engine: &Engine, caller: Arc<AuthCaller>, command: Command) -> Option<AuthError> {
    let responses = Arc::new(TestMailbox::default());
    let mailbox: Arc<dyn Mailbox> = Arc::<TestMailbox>::clone(&responses);
    engine.submit_for(Some(caller), command, &mailbox, 0).unwrap();
    // It completes after the command before it.
    put(engine, "zz", "");
    match responses.0.lock().pop().unwrap().result {
        Ok(_) => None,
        Err(Error::Auth(error)) => Some(error),
        Err(other) => panic!("{other}"),
    }
}

fn put_of(key: &str) -> Command {
    Command::Put(put_request(key, "x"))
}

#[test]
fn users_and_roles_survive_a_crash_a_checkpoint_and_a_restore_elsewhere() {
    let disk = Faulty::new(1);
    let engine = open(&disk);
    put(&engine, "key", "value");
    assert_eq!(contents(&engine), []);
    fill(&engine);
    let (written, revision) = (contents(&engine), engine.revision());
    assert_eq!(written.len(), 4, "{written:?}");
    assert!(engine.auth_is_enabled());

    let found = disk.crash(Crash::PowerLost);
    let engine = open(&found);
    assert_eq!((contents(&engine), engine.revision()), (written.clone(), revision));
    assert!(engine.auth_is_enabled());

    let dump = engine.dump(false).unwrap().take(usize::MAX).unwrap();
    let elsewhere = Faulty::new(2);
    let other = open(&elsewhere);
    change(&other, AuthRequest::AddUser(user("bob", &[])));
    let mut installer = other.installer(InstallMode::Restore).unwrap();
    installer.push(&dump).unwrap();
    installer.commit().unwrap();
    let restored = contents(&other);
    assert_eq!(restored[1..], written[1..]);
    assert!(other.auth_is_enabled());
    let (before, after) = (engine.auth(), other.auth());
    assert_eq!(before.revision(), after.revision());
    assert_ne!(before.secret(), after.secret(), "tokens of the other store are invalid");
    assert!(
        !dump.windows(32).any(|bytes| bytes == before.secret()),
        "snapshots are read by others"
    );
    let other = open(&elsewhere.crash(Crash::PowerLost));
    assert_eq!(contents(&other), restored, "from the checkpoint");
}

#[test]
fn a_snapshot_without_users_leaves_those_of_the_store() {
    let disk = Faulty::new(1);
    let engine = open(&disk);
    put(&engine, "key", "value");
    let dump = engine.dump(false).unwrap().take(usize::MAX).unwrap();
    fill(&engine);
    let users = contents(&engine);
    let mut installer = engine.installer(InstallMode::Restore).unwrap();
    installer.push(&dump).unwrap();
    installer.commit().unwrap();
    assert_eq!(contents(&engine), users);
    assert!(engine.auth_is_enabled());
    drop(engine);
    assert_eq!(contents(&open(&disk.crash(Crash::PowerLost))), users, "from the checkpoint");
}

/// Byte 8 of each file is its format version. Version 1 is what released programs read.
#[test]
fn only_files_with_users_or_roles_have_the_newer_version() {
    let versions = |disk: &Faulty| {
        let files = disk.files().into_iter().map(|(path, _)| path);
        let segments = files.filter(|path| path.extension().is_some_and(|name| name == "log"));
        let version = |path: PathBuf| {
            let mut byte = [0];
            disk.open(&path).unwrap().read_at(8, &mut byte).unwrap();
            byte[0]
        };
        segments.map(version).collect::<Vec<_>>()
    };
    let disk = Faulty::new(1);
    let engine = open(&disk);
    put(&engine, "key", "value");
    assert_eq!(versions(&disk), [1]);
    assert_eq!(engine.dump(true).unwrap().take(1).unwrap()[8], 1);
    fill(&engine);
    assert_eq!(versions(&disk), [2]);
    assert_eq!(engine.dump(true).unwrap().take(1).unwrap()[8], 2);
}

#[test]
fn a_command_needs_the_permissions_for_all_its_keys() {
    let engine = support::engine();
    assert_eq!(try_as(&engine, "", put_of("z")), None, "authentication is off");
    fill(&engine);
    let denied = Some(AuthError::PermissionDenied);
    assert_eq!(try_as(&engine, "", put_of("a")), Some(AuthError::UserEmpty));
    assert_eq!(try_as(&engine, "alice", put_of("a1")), None);
    assert_eq!(try_as(&engine, "alice", put_of("b1")), denied);
    assert_eq!(try_as(&engine, "root", put_of("b1")), None);
    let previous = |key| PutRequest { prev_kv: true, ..put_request(key, "") };
    assert_eq!(try_as(&engine, "alice", Command::Put(previous("a1"))), None);
    let delete = |end| Command::DeleteRange(range_to("a", end).into_delete());
    assert_eq!(try_as(&engine, "alice", delete("b")), None);
    assert_eq!(try_as(&engine, "alice", delete("c")), denied);
    let txn = |operation| {
        let failure = vec![operation, Operation::Put(put_request("a", ""))];
        Command::Txn(TxnRequest { failure, ..TxnRequest::default() })
    };
    let get = |key| Operation::Range(support::range_request(key));
    assert_eq!(try_as(&engine, "alice", txn(get("b1"))), None, "also in the branch not taken");
    assert_eq!(try_as(&engine, "alice", txn(get("c1"))), denied);
    let request = AuthRequest::AddRole("new".into());
    assert_eq!(try_as(&engine, "alice", Command::Auth(request)), denied);
}

#[test]
fn a_lease_needs_the_permission_for_all_its_keys() {
    let engine = support::engine();
    fill(&engine);
    let lease = LeaseId(7);
    let attached = |key| Command::Put(PutRequest { lease, ..put_request(key, "") });
    engine.execute(Command::LeaseGrant { id: lease, ttl_s: 100 }).unwrap();
    assert_eq!(try_as(&engine, "alice", attached("a1")), None);
    engine.execute(attached("b1")).unwrap();
    let denied = Some(AuthError::PermissionDenied);
    assert_eq!(try_as(&engine, "alice", attached("a2")), denied);
    assert_eq!(try_as(&engine, "alice", Command::LeaseRevoke { id: lease }), denied);
    assert_eq!(try_as(&engine, "root", Command::LeaseRevoke { id: lease }), None);
}

#[test]
fn a_change_of_roles_makes_earlier_tokens_stale() {
    let engine = support::engine();
    fill(&engine);
    let caller = AuthCaller {
        name: "alice".into(),
        revision: engine.auth().revision(),
        ..AuthCaller::default()
    };
    let caller = Arc::new(caller);
    change(&engine, AuthRequest::AddRole("other".into()));
    let rejected = try_for(&engine, caller, put_of("a1"));
    assert_eq!(rejected, Some(AuthError::OldRevision));
}

#[test]
fn installing_replaces_all_users_and_roles() {
    let engine = support::engine();
    fill(&engine);
    let permission = Permission { access: Access::Read, range: range("k").into_range() };
    let role = AuthRole { name: "r".into(), permissions: vec![permission] };
    let (users, roles) = (vec![user("u", &["r"])], vec![role]);
    change(&engine, AuthRequest::Install { enabled: false, revision: 9, users, roles });
    let auth = engine.auth();
    assert_eq!(auth.users().map(|user| &*user.name).collect::<Vec<_>>(), ["u"]);
    assert_eq!((auth.revision(), auth.is_enabled()), (9, false));
    let range = KeyRange { key: Bytes::from_static(b"k"), end: Bytes::new() };
    let caller = AuthCaller { name: "u".into(), revision: 9, ..AuthCaller::default() };
    auth.check(&caller, Access::Write, &range).unwrap();
}

#[test]
fn a_key_between_two_permissions_protects_its_lease() {
    let engine = support::engine();
    fill(&engine);
    let range = range_to("c", "\0").into_range();
    let permission = Some(Permission { access: Access::Write, range });
    change(&engine, AuthRequest::GrantPermission { role: "reader".into(), permission });
    let lease = LeaseId(7);
    let attached = |key| Command::Put(PutRequest { lease, ..put_request(key, "") });
    engine.execute(Command::LeaseGrant { id: lease, ttl_s: 100 }).unwrap();
    for key in ["a1", "c", "z", "a2"] {
        assert_eq!(try_as(&engine, "alice", attached(key)), None);
    }
    engine.execute(attached("b")).unwrap();
    assert_eq!(try_as(&engine, "alice", attached("a3")), Some(AuthError::PermissionDenied));
    put(&engine, "b", "without the lease");
    assert_eq!(try_as(&engine, "alice", attached("a3")), None);
}
