//! The whole engine on a failing disk. A client sends random commands, including restores, until a
//! fault ends the process. The next process must find everything that was acknowledged, and the
//! pending command completely or not at all. An engine in memory executes the same commands to
//! compute the expected state.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use decube_engine::vfs::{Crash, Errno, Fault, Faulty};
use decube_engine::{
    Clock, Command, Engine, Error, InstallError, InstallMode, LeaseId, LeaseStatus, LogLocation,
    Operation, Options, RangeRequest, Record, Revision, Storage,
};

use crate::crash::dice::Dice;
use crate::support::effort::effort;
use crate::support::{bytes, put_request, range, range_to, txn};

/// Time stands still, so no lease expires.
#[derive(Debug)]
struct StoppedClock;

impl Clock for StoppedClock {
    fn monotonic(&self) -> Duration {
        Duration::from_secs(1_000)
    }

    fn wall(&self) -> Duration {
        Duration::from_secs(1_700_000_000)
    }
}

fn open(storage: Storage) -> Result<Engine, decube_engine::OpenError> {
    let mut options = Options::new(storage);
    options.clock = Arc::new(StoppedClock);
    options.segment_bytes = 4_000;
    options.checkpoint_bytes_min = 3_000;
    options.log_retention = Duration::ZERO;
    Engine::open(options)
}

fn location(disk: &Faulty) -> LogLocation {
    LogLocation {
        log_dir: PathBuf::from("/store/log"),
        checkpoint_dir: PathBuf::from("/store/data"),
        vfs: Arc::new(disk.clone()),
    }
}

/// Everything that a client can read from a store.
#[derive(Debug, PartialEq)]
struct View {
    revision: Revision,
    compact_revision: Revision,
    records: Vec<Record>,
    leases: Vec<LeaseStatus>,
}

fn view(engine: &Engine) -> View {
    let everything =
        RangeRequest { range: range_to("\0", "\0").into_range(), ..Default::default() };
    let lease = |id: &LeaseId| engine.lease_status(*id, true).unwrap();
    View {
        revision: engine.revision(),
        compact_revision: engine.status().compact_revision,
        records: engine.range(&everything).unwrap().records,
        leases: engine.leases().iter().map(lease).collect(),
    }
}

fn key(dice: &mut Dice) -> String {
    format!("key-{}", dice.roll(12))
}

fn command(dice: &mut Dice, revision: Revision) -> Command {
    let id = LeaseId(dice.roll(4).cast_signed() + 1);
    let value = "v".repeat(usize::try_from(dice.roll(900)).unwrap());
    match dice.roll(12) {
        0 => Command::DeleteRange(range(&key(dice)).into_delete()),
        1 => Command::DeleteRange(range_to("key-3", "key-6").into_delete()),
        2 => Command::LeaseGrant { id, ttl_s: 100 },
        3 => Command::LeaseRevoke { id },
        4 => Command::LeaseKeepAlive { id },
        5 => Command::Compact(Revision(revision.0 - dice.roll(5).cast_signed())),
        6 | 7 => {
            let puts = ["key-1", "key-4", "key-7"].map(|key| put_request(key, &value));
            Command::Txn(txn(&[], puts.map(Operation::Put).to_vec()))
        }
        8 => {
            let mut put = put_request(&key(dice), &value);
            put.lease = id;
            Command::Put(put)
        }
        _ => {
            let mut put = put_request(&key(dice), "");
            put.value = bytes(&value);
            Command::Put(put)
        }
    }
}

/// A random command.
#[derive(Clone)]
enum Action {
    Command(Command),
    /// Restores an earlier dump of the store.
    Restore(Arc<Vec<u8>>),
}

impl Action {
    /// Returns whether the command was acknowledged, or an error if that is unknown.
    fn run(&self, engine: &Engine) -> Result<bool, Error> {
        let result = match self {
            Self::Command(command) => engine.execute(command.clone()).map(drop),
            Self::Restore(dump) => match restore(engine, dump) {
                Err(InstallError::Rejected(error)) => Err(error),
                Err(_) => return Ok(false),
                Ok(()) => Ok(()),
            },
        };
        match result {
            Err(latched @ Error::Latched { .. }) => Err(latched),
            result => Ok(result.is_ok()),
        }
    }
}

fn restore(engine: &Engine, dump: &[u8]) -> Result<(), InstallError> {
    let mut installer = engine.installer(InstallMode::Restore)?;
    installer.push(dump)?;
    installer.commit().map(drop)
}

/// A store on a disk, and everything that it has acknowledged.
struct Run {
    disk: Faulty,
    /// Whether values are in files, except in some processes.
    values_on_disk: bool,
    dice: Dice,
    dump: Option<Arc<Vec<u8>>>,
    acknowledged: Vec<Action>,
}

impl Run {
    /// Opens the store, checks its content, sends commands until a fault ends it, and crashes.
    fn live(&mut self, pending: Option<Action>) -> Option<Action> {
        let location = location(&self.disk);
        let values_on_disk = self.values_on_disk && self.dice.roll(5) > 0;
        let storage = if values_on_disk { Storage::Disk(location) } else { Storage::Log(location) };
        let engine = open(storage).expect("nothing is damaged");
        self.check(&engine, pending);
        let call = self.disk.calls() + 1 + self.dice.roll(120);
        let faults =
            [Fault::Halt, Fault::Halt, Fault::Fail(Errno::Io), Fault::Short(Errno::NoSpace)];
        self.disk.inject(call, faults[usize::try_from(self.dice.roll(4)).unwrap()]);
        let pending = self.send(&engine);
        if self.dice.roll(2) == 0 {
            engine.close();
        }
        let crashes = [Crash::Process, Crash::PowerLost, Crash::PowerTorn];
        self.disk = self.disk.crash(crashes[usize::try_from(self.dice.roll(3)).unwrap()]);
        engine.close();
        pending
    }

    /// Sends commands until one gets no response, and returns that one.
    fn send(&mut self, engine: &Engine) -> Option<Action> {
        for _ in 0..60 {
            let action = self.action(engine);
            match action.run(engine) {
                Err(_) => return Some(action),
                Ok(false) => {}
                Ok(true) => self.acknowledged.push(action),
            }
        }
        None
    }

    fn action(&mut self, engine: &Engine) -> Action {
        if self.dice.roll(15) == 0 {
            let dump = engine.dump(self.dice.roll(2) == 0).unwrap().take(usize::MAX);
            // Values cannot be read from a disk that has ended.
            self.dump = dump.ok().map(Arc::new).or(self.dump.take());
        }
        match &self.dump {
            Some(dump) if self.dice.roll(20) == 0 => Action::Restore(Arc::clone(dump)),
            _ => Action::Command(command(&mut self.dice, engine.revision())),
        }
    }

    /// Checks that the store contains everything acknowledged, with or without the pending command.
    fn check(&mut self, engine: &Engine, pending: Option<Action>) {
        let found = view(engine);
        let twin = open(Storage::Memory).unwrap();
        for action in &self.acknowledged {
            assert!(action.run(&twin).unwrap());
        }
        let without = view(&twin);
        if found == without {
            return;
        }
        let with = pending.filter(|action| action.run(&twin).unwrap());
        assert_eq!(found, view(&twin), "and not {without:?}");
        self.acknowledged.extend(with);
    }
}

#[test]
fn every_acknowledged_command_survives_any_crash() {
    crash_often(false);
}

#[test]
fn every_acknowledged_value_in_a_file_survives_any_crash() {
    crash_often(true);
}

fn crash_often(values_on_disk: bool) {
    let (seeds, mut acknowledged) = (60 * effort(), 0);
    for seed in 0..seeds {
        let (disk, dice) = (Faulty::new(seed), Dice(seed));
        let mut run = Run { disk, values_on_disk, dice, dump: None, acknowledged: vec![] };
        let mut pending = None;
        for _ in 0..6 {
            pending = run.live(pending);
        }
        acknowledged += run.acknowledged.len() as u64;
    }
    // On average, because background threads decide which call of a single run gets the fault.
    assert!(acknowledged / seeds > 60, "the faults left too little to check: {acknowledged}");
}
