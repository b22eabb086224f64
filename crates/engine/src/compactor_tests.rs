use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::Duration;

use super::*;
use crate::clock::{Clock, ManualClock};
use crate::engine::Engine;
use crate::mailbox::Mailbox;
use crate::options::{Options, Storage};
use crate::types::{Command, LeaseId};
use crate::writer::{Queued, Work};

/// Longer than a response takes on a slow machine.
const PATIENCE: Duration = Duration::from_secs(20);

/// Panics in the compactor's thread.
struct Trap(ManualClock);

impl Clock for Trap {
    fn monotonic(&self) -> Duration {
        assert_ne!(thread::current().name(), Some("decube-compact"), "trapped");
        self.0.monotonic()
    }

    fn wall(&self) -> Duration {
        self.0.wall()
    }
}

fn trapped() -> Engine {
    let mut options = Options::new(Storage::Memory);
    options.clock = Arc::new(Trap(ManualClock::new()));
    Engine::open(options).expect("a memory store opens")
}

fn latched(error: &Error) -> bool {
    matches!(error, Error::Latched { reason } if reason.contains("compactor panicked"))
}

/// Queues a command when the compaction is published, and blocks the writer until the store is
/// latched.
struct UntilLatched(Arc<Core>, Arc<dyn Mailbox>);

impl Mailbox for UntilLatched {
    fn deliver(&self, _: Vec<Completion>) {
        let Self(core, next) = self;
        let grant = Command::LeaseGrant { id: LeaseId::NONE, ttl_s: 60 };
        let (work, reply) = (Work::Command(grant, None), Some((Arc::clone(next), 1)));
        if let Err(rejected) = core.queue.put(Queued { work, reply }) {
            next.deliver(vec![Completion { ticket: 1, result: Err(rejected) }]);
        }
        while core.queue.check_open().is_ok() {
            thread::yield_now();
        }
    }
}

struct ChannelMailbox(Mutex<Sender<Completion>>);

impl Mailbox for ChannelMailbox {
    fn deliver(&self, responses: Vec<Completion>) {
        for response in responses {
            let _ = self.0.lock().send(response);
        }
    }
}

#[test]
fn drops_in_a_replaced_state_do_not_respond_to_callers_of_the_new_one() {
    let compactor = Compactor::default();
    compactor.start(0, Revision(-1), Revision(100));
    compactor.wait().expect("a due compaction");
    compactor.forget();
    compactor.finish(Revision(100));
    compactor.start(1, Revision(-1), Revision(50));
    let (sender, responses) = channel();
    let mailbox: Arc<dyn Mailbox> = Arc::new(ChannelMailbox(Mutex::new(sender)));
    compactor.notify_when_dropped(Revision(50), (mailbox, 1)).expect("the compactor is running");
    assert!(responses.try_recv().is_err(), "the new state has dropped nothing yet");
    compactor.wait().expect("a due compaction");
    compactor.finish(Revision(50));
    assert!(responses.try_recv().is_ok());
}

#[test]
fn a_panic_of_the_compactor_latches_the_store_and_fails_waiting_callers() {
    let engine = trapped();
    let (sender, responses) = channel();
    let mailbox: Arc<dyn Mailbox> = Arc::new(ChannelMailbox(Mutex::new(sender)));
    engine.execute(Command::Compact(Revision(1))).expect("a compaction");
    // The panic may already have happened.
    let rejected = match engine.notify_when_dropped(Revision(1), &mailbox, 1) {
        Ok(()) => responses.recv_timeout(PATIENCE).expect("an answer").result.map(drop),
        rejected => rejected,
    };
    assert!(latched(&rejected.expect_err("nothing was dropped")));
    let rejected = engine.execute(Command::Compact(Revision(1)));
    assert!(latched(&rejected.expect_err("the store is latched")));
}

#[test]
fn queued_work_is_rejected_when_the_compactor_panics() {
    let engine = trapped();
    let (sender, responses) = channel();
    let mailbox = Arc::new(ChannelMailbox(Mutex::new(sender)));
    let core = Arc::clone(engine.core());
    let holding: Arc<dyn Mailbox> = Arc::new(UntilLatched(core, mailbox));
    engine.submit(Command::Compact(Revision(1)), &holding, 0).expect("the store is open");
    let rejected = responses.recv_timeout(PATIENCE).expect("an answer").result;
    assert!(latched(&rejected.expect_err("the state is inconsistent")));
}

#[test]
fn an_interrupted_change_stops_the_writer_before_the_panic_is_reported() {
    let engine = trapped();
    let change = || engine.core().state.write().change(|_| panic!("interrupted"));
    catch_unwind(AssertUnwindSafe(change)).expect_err("the change panics");
    let grant = Command::LeaseGrant { id: LeaseId::NONE, ttl_s: 60 };
    let rejected = engine.execute(grant).expect_err("the state is inconsistent");
    assert!(matches!(rejected, Error::Latched { .. }), "{rejected}");
    assert!(engine.leases().is_empty());
}
