//! Leader election: chooses the server that writes.
//!
//! It holds the seat: a key that it changes several times within the seat's time. The others read
//! this key. If it does not change for that time, one of them takes the seat and begins a new term,
//! in one batch with the head. Every batch of a writer depends on the head, so a former writer that
//! was paused or cut off cannot write any more, whatever its clock says.

use std::pin::pin;
use std::time::Duration;

use decube_engine::{LeaseId, Revision};
use decube_key_value::{Error as EngineError, Write};
use tokio::time::{Instant, sleep, timeout};

use crate::Options;
use crate::error::Error;
use crate::snapshot::{Pages, Snapshot, Storage};
use crate::values::{self, Head, Seat, to_ttl};

/// How often the others read the seat within its time.
const LOOKS: u32 = 8;

/// How often the writer shows that it lives within that time.
const BEATS: u32 = 4;

const PAGE_OF_LEASES: u32 = 1_000;

/// What a rollback adds to the revision besides the store's age, as is usual for a restored etcd.
const ROLLBACK_REVISIONS: i64 = 1_000_000_000;

/// An observed leader record, and since when it is unchanged.
#[derive(Debug)]
struct Watched {
    seat: Seat,
    since: Instant,
}

/// A server that campaigns for leadership.
pub(crate) struct Candidate {
    pub(crate) storage: Storage,
    pub(crate) server_id: u64,
    /// Where the other servers reach it.
    pub(crate) address: String,
    /// The time of the seat.
    pub(crate) time: Duration,
    /// Whether it has never had the seat.
    pub(crate) is_new: bool,
}

/// Creates the store if the cluster has none with this prefix. A store that was never written to
/// still gets the first revision.
pub(crate) async fn found(
    storage: &Storage,
    cluster_id: u64,
    options: &Options,
) -> Result<(), Error> {
    let at = storage.engine.timestamp().await?;
    let head = storage.engine.get(vec![storage.keys.head()], at).await?.pop().flatten();
    let revision = options.first_revision;
    let compact_revision = if revision.0 > 1 { revision } else { Revision(-1) };
    let first = (revision.0 > 1).then(|| Write {
        key: storage.keys.first_revision(),
        value: Some(values::of_revision(revision)),
    });
    if let Some(head) = head {
        let old = Head::decode(&head)?;
        if let Some(first) = first.filter(|_| old.revision.0 == 1) {
            // The new term ends a writer that knows the old revision.
            let (term, batch) = (old.term + 1, old.batch + 1);
            let head = Head { term, batch, revision, compact_revision, ..old };
            let write = Write { key: storage.keys.head(), value: Some(head.encode()) };
            storage.engine.commit(at, vec![write, first]).await?;
        }
        return Ok(());
    }
    let head = Head {
        term: 0,
        batch: 0,
        revision,
        compact_revision,
        cluster_id,
        live_bytes: 0,
        no_space: None,
    };
    let mut writes = vec![
        Write { key: storage.keys.head(), value: Some(head.encode()) },
        Write { key: storage.keys.secret(), value: Some(values::of_text(&options.secret)) },
    ];
    writes.extend(first);
    match storage.engine.commit(at, writes).await {
        // Another server has just created it.
        Ok(_) | Err(EngineError::Conflict) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// After an accepted rollback of the engine, does what `etcdutl snapshot restore` does: the store
/// gets a new cluster id and a higher, compacted revision. So clients read everything again.
///
/// The lost writes may include an earlier rollback, so the new revision depends only on the time:
/// it counts the microseconds of the store's age, which rise faster than writes can raise it.
pub(crate) async fn follow_epoch(storage: &Storage, cluster_id: u64) -> Result<(), Error> {
    let Storage { engine, keys, .. } = storage;
    if engine.epoch() == 0 {
        return Ok(());
    }
    let epoch = Some(values::of_text(engine.epoch().to_string().as_bytes()));
    loop {
        let wanted = vec![keys.first_revision(), keys.epoch()];
        let (snapshot, mut stored) = storage.snapshot_with(wanted).await?;
        if stored.pop().flatten() == epoch {
            return Ok(());
        }
        let old = snapshot.head;
        let first = stored.pop().flatten().as_ref().map(values::to_revision).transpose()?;
        let by_age = first.map_or(1, |first| first.0) + engine.epoch().cast_signed();
        // False only if the engine's clock was set back.
        let is_ahead = by_age + ROLLBACK_REVISIONS > old.revision.0;
        let revision =
            Revision(if is_ahead { by_age } else { old.revision.0 } + ROLLBACK_REVISIONS);
        let head =
            Head { batch: old.batch + 1, revision, compact_revision: revision, cluster_id, ..old };
        let writes = vec![
            Write { key: keys.head(), value: Some(head.encode()) },
            Write { key: keys.epoch(), value: epoch.clone() },
        ];
        match engine.commit(snapshot.at, writes).await {
            // After a conflict, another server has probably done it.
            Ok(_) | Err(EngineError::Conflict) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

impl Storage {
    async fn seat(&self) -> Result<(Snapshot, Seat), Error> {
        let (snapshot, mut values) = self.snapshot_with(vec![self.keys.seat()]).await?;
        let seat = values.pop().flatten().map(|seat| Seat::decode(&seat)).transpose()?;
        Ok((snapshot, seat.unwrap_or_default()))
    }
}

impl Candidate {
    /// Waits until there is no leader, and takes over. `look` is called with each other leader.
    pub(crate) async fn take(&mut self, look: impl Fn(&Seat)) -> Head {
        let mut watched: Option<Watched> = None;
        loop {
            match self.try_take(&mut watched).await {
                Ok(Some(head)) => {
                    self.is_new = false;
                    return head;
                }
                Ok(None) => watched.iter().for_each(|watched| look(&watched.seat)),
                Err(error) => {
                    tracing::warn!(%error, "cannot read who writes to the storage cluster");
                }
            }
            sleep(self.time / LOOKS).await;
        }
    }

    async fn try_take(&self, watched: &mut Option<Watched>) -> Result<Option<Head>, Error> {
        let Storage { engine, keys, .. } = &self.storage;
        let (snapshot, seat) = self.storage.seat().await?;
        // A server that restarts finds its own address. Only once, or two servers with the same
        // address would take the seat from each other forever.
        let is_own =
            seat.server_id == self.server_id || (self.is_new && seat.address == self.address);
        let is_free = is_own || seat.address.is_empty();
        let same = watched.take().filter(|watched| watched.seat == seat);
        let since = watched.insert(same.unwrap_or(Watched { seat, since: Instant::now() })).since;
        if !is_free && since.elapsed() < self.time {
            return Ok(None);
        }
        let Head { term, batch, .. } = snapshot.head;
        let head = Head { term: term + 1, batch: batch + 1, ..snapshot.head };
        let (server_id, address) = (self.server_id, self.address.clone());
        let seat = Seat { term: head.term, beat: 0, server_id, address };
        let writes = vec![
            Write { key: keys.head(), value: Some(head.encode()) },
            Write { key: keys.seat(), value: Some(seat.encode()) },
        ];
        match engine.commit(snapshot.at, writes).await {
            Ok(_) => Ok(Some(head)),
            Err(EngineError::Conflict) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Renews the leadership of a term until it is lost, or resigns when `done` returns.
    pub(crate) async fn hold(&self, term: u64, done: impl Future<Output = ()>) {
        let (mut done, mut last_beat) = (pin!(done), Instant::now());
        while timeout(self.time / BEATS, &mut done).await.is_err() {
            let begun = Instant::now();
            match self.beat(term, &self.address).await {
                Ok(()) => last_beat = begun,
                // Another server has the seat by now, and events for the watchers.
                Err(_) if last_beat.elapsed() > self.time => return,
                Err(Error::NotLeader) => return,
                Err(error) => tracing::warn!(%error, "cannot renew the right to write"),
            }
        }
        if let Err(error) = self.beat(term, "").await {
            tracing::debug!(%error, "the seat is not given up");
        }
    }

    /// Writes the leader's heartbeat. Without an address it resigns.
    async fn beat(&self, term: u64, address: &str) -> Result<(), Error> {
        let (snapshot, seat) = self.storage.seat().await?;
        if snapshot.head.term != term {
            return Err(Error::NotLeader);
        }
        let seat = Seat { beat: seat.beat + 1, address: address.to_owned(), ..seat };
        let write = Write { key: self.storage.keys.seat(), value: Some(seat.encode()) };
        self.storage.engine.commit(snapshot.at, vec![write]).await?;
        Ok(())
    }
}

/// All leases with their times.
pub(crate) async fn leases(storage: &Storage) -> Result<Vec<(LeaseId, i64)>, Error> {
    let snapshot = storage.snapshot().await?;
    let mut pages = Pages::new(&snapshot, storage.keys.leases());
    let mut leases = Vec::new();
    while let Some(page) = pages.next(PAGE_OF_LEASES, false).await? {
        for (key, ttl_s) in page {
            if let Some(id) = storage.keys.id_of_lease(&key) {
                leases.push((id, to_ttl(&ttl_s)?));
            }
        }
    }
    Ok(leases)
}
