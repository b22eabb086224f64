//! Promotions, demotions and new terms that interrupt each other.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use decube_engine::vfs::{Faulty, Vfs, VfsFile, VfsLock};
use decube_engine::{
    Command, Engine, Error, InstallError, InstallMode, LogLocation, Options, Revision, Role,
    Storage, TermStart,
};
use parking_lot::Mutex;

use crate::support::{put, put_request};

/// An action that runs when a file is created with, or renamed to, a name that contains this text.
type Event = (&'static str, Box<dyn FnOnce() -> io::Result<()> + Send>);

/// A disk that runs actions at chosen moments.
#[derive(Clone)]
struct Staged {
    disk: Faulty,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Staged {
    fn new(seed: u64) -> Self {
        Self { disk: Faulty::new(seed), events: Arc::default() }
    }

    fn open(&self, role: Role) -> Engine {
        let dir = PathBuf::from("/store");
        let vfs = Arc::new(self.clone());
        let location = LogLocation { log_dir: dir.clone(), checkpoint_dir: dir, vfs };
        let mut options = Options::new(Storage::Log(location));
        options.segment_bytes = 32 << 10;
        options.role = role;
        Engine::open(options).unwrap()
    }

    fn when(&self, name: &'static str, event: impl FnOnce() -> io::Result<()> + Send + 'static) {
        self.events.lock().push((name, Box::new(event)));
    }

    fn happen(&self, path: &Path) -> io::Result<()> {
        let path = path.to_string_lossy();
        let event = {
            let mut events = self.events.lock();
            let due = events.iter().position(|(name, _)| path.contains(name));
            due.map(|at| events.remove(at))
        };
        event.map_or(Ok(()), |(_, event)| event())
    }
}

impl std::fmt::Debug for Staged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.disk.fmt(f)
    }
}

impl Vfs for Staged {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }
    fn create(&self, path: &Path, reserve_bytes: u64) -> io::Result<Box<dyn VfsFile>> {
        self.happen(path)?;
        self.disk.create(path, reserve_bytes)
    }
    fn open(&self, path: &Path) -> io::Result<Box<dyn VfsFile>> {
        self.disk.open(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.happen(to)?;
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn VfsLock>> {
        self.disk.lock(path)
    }
}

fn term(term: u64) -> Vec<TermStart> {
    vec![TermStart { term, raised_by: 99, after_sequence: 1 }]
}

/// The file name of a dump during a promotion or an installation.
const DUMP: &str = "install-";

/// A pause between two checks of a value that another thread changes.
fn recheck() {
    thread::park_timeout(Duration::from_millis(1));
}

fn dump(engine: &Engine) -> Vec<u8> {
    engine.dump(true).unwrap().take(usize::MAX).unwrap()
}

#[test]
fn a_promotion_that_meets_a_higher_term_is_none() {
    let staged = Staged::new(1);
    let engine = staged.open(Role::Standby);
    let meeting = engine.clone();
    staged.when(DUMP, move || {
        assert!(meeting.learn_terms(&term(9)).unwrap(), "the member was being promoted");
        Ok(())
    });
    let promoted = engine.promote();
    assert!(matches!(promoted, Err(InstallError::Rejected(Error::NotPrimary))), "{promoted:?}");
    assert_eq!((engine.member_role().role, engine.member_role().term()), (Role::Standby, 9));
    assert!(!engine.takes_writes());
    assert_eq!(engine.meters().counts().leader_changes, 1);
    engine.promote().unwrap();
    assert_eq!((engine.member_role().role, engine.log_term()), (Role::Primary, 10));
    assert_eq!(engine.meters().counts().leader_changes, 2);
    put(&engine, "a", "1");
}

#[test]
fn a_promotion_that_fails_takes_back_nothing_but_itself() {
    let staged = Staged::new(2);
    let engine = staged.open(Role::Standby);
    let meeting = engine.clone();
    staged.when(DUMP, move || {
        meeting.learn_terms(&term(9)).unwrap();
        Err(io::ErrorKind::StorageFull.into())
    });
    assert!(engine.promote().is_err());
    assert_eq!((engine.member_role().role, engine.member_role().term()), (Role::Standby, 9));
    staged.when(DUMP, || Err(io::ErrorKind::StorageFull.into()));
    assert!(engine.promote().is_err());
    assert_eq!((engine.member_role().role, engine.member_role().term()), (Role::Standby, 9));
}

#[test]
fn a_demotion_keeps_a_term_learned_during_it() {
    for seed in 10..13 {
        let staged = Staged::new(seed);
        let engine = staged.open(Role::Primary);
        let (demoting, begun) = channel::<()>();
        // The demotion reads the member's role while the higher term is made durable.
        staged.when("role", move || {
            begun.recv().unwrap();
            (0..20).for_each(|_| recheck());
            Ok(())
        });
        let meeting = engine.clone();
        let met = thread::spawn(move || meeting.learn_terms(&term(9)).unwrap());
        while engine.takes_writes() {
            recheck();
        }
        demoting.send(()).unwrap();
        engine.demote().unwrap();
        met.join().unwrap();
        assert_eq!((engine.member_role().role, engine.member_role().term()), (Role::Standby, 9));
    }
}

#[test]
fn a_member_in_the_middle_of_its_promotion_is_not_seeded() {
    let other = Staged::new(3).open(Role::Primary);
    put(&other, "of the primary before", "1");
    let bytes = dump(&other);
    let staged = Staged::new(4);
    let engine = staged.open(Role::Standby);
    let seeded = engine.clone();
    staged.when(DUMP, move || {
        let mut installer = seeded.installer(InstallMode::Reseed).unwrap();
        installer.push(&bytes).unwrap();
        let rejected = installer.commit();
        assert!(matches!(rejected, Err(InstallError::Rejected(Error::NotStandby))), "{rejected:?}");
        Ok(())
    });
    engine.promote().unwrap();
    assert_eq!(engine.status().keys, 0);
    assert!(engine.takes_writes());
}

#[test]
fn a_dump_that_comes_while_a_higher_term_is_met_is_not_installed() {
    let stale = Staged::new(8).open(Role::Primary);
    put(&stale, "of the primary before", "1");
    let engine = Staged::new(9).open(Role::Standby);
    let mut installer = engine.installer(InstallMode::Reseed).unwrap();
    installer.push(&dump(&stale)).unwrap();
    engine.learn_terms(&term(9)).unwrap();
    let rejected = installer.commit();
    assert!(matches!(rejected, Err(InstallError::Overtaken)), "{rejected:?}");
    assert_eq!((engine.status().keys, engine.member_role().term()), (0, 9));
}

#[test]
fn a_standby_that_is_being_seeded_does_not_join_another_cluster() {
    let other = Staged::new(13).open(Role::Primary);
    put(&other, "a", "1");
    let staged = Staged::new(14);
    let engine = staged.open(Role::Standby);
    let mut installer = engine.installer(InstallMode::Reseed).unwrap();
    installer.push(&dump(&other)).unwrap();
    let (joining, begun) = channel();
    let joiner = engine.clone();
    // The writer makes the dump valid while the standby is still empty.
    staged.when(".reseed", move || {
        joining.send(thread::spawn(move || joiner.adopt_terms(&term(9)).unwrap())).unwrap();
        (0..20).for_each(|_| recheck());
        Ok(())
    });
    installer.commit().unwrap();
    assert!(!begun.recv().unwrap().join().unwrap(), "the member already has a cluster");
    assert_eq!((engine.status().keys, engine.member_role().term()), (1, 1));
}

#[test]
fn a_restore_does_not_accept_writes_that_were_stopped_during_it() {
    let staged = Staged::new(5);
    let engine = staged.open(Role::Primary);
    put(&engine, "a", "1");
    let mut installer = engine.installer(InstallMode::Restore).unwrap();
    installer.push(&dump(&engine)).unwrap();
    let (stopped, handed_over) = channel();
    let stopping = engine.clone();
    staged.when(".install", move || {
        let of_writer = stopping.clone();
        stopped.send(thread::spawn(move || stopping.stop_writes())).unwrap();
        while of_writer.takes_writes() {
            recheck();
        }
        Ok(())
    });
    installer.commit().unwrap();
    handed_over.recv().unwrap().join().unwrap();
    assert!(!engine.takes_writes());
}

#[test]
fn a_failed_demotion_leaves_a_primary_that_reports_the_reason() {
    let staged = Staged::new(6);
    let engine = staged.open(Role::Primary);
    put(&engine, "a", "1");
    staged.when("role", || Err(io::ErrorKind::StorageFull.into()));
    assert!(matches!(engine.demote(), Err(Error::Latched { .. })));
    let rejected = engine.execute(Command::Compact(Revision(1)));
    assert!(matches!(rejected, Err(Error::Latched { .. })), "{rejected:?}");
}

#[test]
fn a_primary_that_is_latched_is_not_promoted() {
    let staged = Staged::new(8);
    let engine = staged.open(Role::Primary);
    staged.disk.break_down();
    assert!(engine.execute(Command::Put(put_request("a", "1"))).is_err());
    let rejected = engine.promote();
    let latched = matches!(rejected, Err(InstallError::Rejected(Error::Latched { .. })));
    assert!(latched, "{rejected:?}");
}

#[test]
fn a_primary_whose_writes_were_stopped_takes_them_again_when_it_is_promoted() {
    let engine = Staged::new(7).open(Role::Primary);
    engine.stop_writes();
    assert!(!engine.takes_writes());
    engine.promote().unwrap();
    put(&engine, "a", "1");
    assert_eq!(engine.member_role().term(), 1, "the member was the primary during all of it");
}
