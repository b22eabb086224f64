//! Turning a dump's items into a new state and a durable file.

use std::sync::mpsc::{RecvError, sync_channel};
use std::time::Duration;

use super::numbers::Purpose;
use super::{Install, InstallError, Installed, Replaced};
use crate::engine::Engine;
use crate::entry::{DumpHead, DumpItem, Replay as _};
use crate::error::{Error, IoFailure};
use crate::log::Installation;
use crate::record::Record;
use crate::state::Loader;
use crate::types::Revision;
use crate::writer::{Queued, Work};

/// Receives the items of a dump, in order.
pub(crate) struct Sink {
    engine: Engine,
    purpose: Purpose,
    /// Wall time at the start.
    now: Duration,
    loader: Loader,
    head: Option<DumpHead>,
    file: Option<Installation>,
    /// The latest version of the current key. Without history only the last version of each key is
    /// kept.
    held: Option<Record>,
    /// Whether the new state has the users and roles of the dump or, if that has none, of the store.
    has_users: bool,
}

impl Sink {
    pub(crate) fn new(engine: &Engine, purpose: Purpose) -> Self {
        Self {
            engine: engine.clone(),
            purpose,
            now: engine.core().clock.wall(),
            loader: Loader::new(engine.core().state.read().values.for_next_state()),
            head: None,
            file: None,
            held: None,
            has_users: false,
        }
    }

    pub(crate) fn take(&mut self, item: DumpItem) -> Result<(), InstallError> {
        if !matches!(item, DumpItem::Head(_) | DumpItem::Auth(_)) {
            self.keep_users()?;
        }
        match item {
            DumpItem::Head(head) => self.begin(head),
            // Alarms belong to the store and the time of the dump.
            DumpItem::Alarm(_) if matches!(self.purpose, Purpose::Restore) => Ok(()),
            DumpItem::Auth(change) if matches!(self.purpose, Purpose::Restore) => {
                self.has_users = true;
                self.put(DumpItem::Auth(change.with_new_secret()))
            }
            DumpItem::Auth(_) | DumpItem::Alarm(_) => self.put(item),
            DumpItem::Lease { id, ttl_s, expires_at } => {
                let expires_at = self.purpose.expires_at(expires_at, ttl_s, self.now);
                self.put(DumpItem::Lease { id, ttl_s, expires_at })
            }
            DumpItem::Record(record) if self.purpose.keeps_history() => {
                self.put(DumpItem::Record(record))
            }
            DumpItem::Record(record) => {
                let before = self.held.replace(record);
                let next = self.held.as_ref().map(Record::key);
                let last = before.filter(|before| Some(before.key()) != next);
                self.put_live(last)
            }
        }
    }

    /// Makes the dump durable, passes it to the writer, and waits until it is installed.
    pub(crate) fn commit(mut self, cluster_id: u64) -> Result<Installed, InstallError> {
        self.keep_users()?;
        let last = self.held.take();
        self.put_live(last)?;
        if let Some(file) = &mut self.file {
            file.finish()?;
        }
        let Self { engine, purpose, loader, file, head, .. } = self;
        let (reply, response) = sync_channel(1);
        let install = Install {
            purpose,
            head: head.unwrap_or_default(),
            cluster_id,
            state: loader.finish()?,
            file,
            reply,
        };
        let core = engine.core();
        // Other changes of the role see the state before or after the swap.
        let changing = core.changing.lock();
        core.queue.put(Queued { work: Work::Install(Box::new(install)), reply: None })?;
        // The writer ended without a response.
        let gone = |RecvError| core.queue.check_open().err().unwrap_or(Error::Closed);
        let Replaced { now, before } = response.recv().map_err(gone)??;
        drop(changing);
        engine.release(before);
        Ok(now)
    }

    /// A snapshot from before authentication must not open the store to everybody.
    fn keep_users(&mut self) -> Result<(), InstallError> {
        if self.has_users || !matches!(self.purpose, Purpose::Restore) {
            return Ok(());
        }
        self.has_users = true;
        let kept = self.engine.auth().contents();
        kept.into_iter().try_for_each(|change| self.put(DumpItem::Auth(change)))
    }

    /// The final numbers are known only at the installation. Until then everything counts as
    /// compacted, so that no history is built that would be discarded.
    fn begin(&mut self, head: DumpHead) -> Result<(), InstallError> {
        let provisional = if self.purpose.keeps_history() {
            head
        } else {
            DumpHead { sequence: 0, compact_revision: Revision(i64::MAX), ..head }
        };
        self.head = Some(head);
        self.file = self.engine.begin_install(&head)?;
        self.load(DumpItem::Head(provisional))
    }

    fn put_live(&mut self, record: Option<Record>) -> Result<(), InstallError> {
        match record.filter(|record| !record.is_tombstone()) {
            Some(record) => self.put(DumpItem::Record(record)),
            None => Ok(()),
        }
    }

    fn put(&mut self, item: DumpItem) -> Result<(), InstallError> {
        if let Some(file) = &mut self.file {
            file.push(&item)?;
        }
        self.load(item)
    }

    fn load(&mut self, item: DumpItem) -> Result<(), InstallError> {
        let io = |reason| IoFailure {
            operation: "load",
            path: "the dump".into(),
            source: std::io::Error::other(reason),
        };
        let loaded = self.loader.item(item);
        match self.loader.take_failure() {
            Some(failure) => Err(failure.into()),
            None => Ok(loaded.map_err(io)?),
        }
    }
}
