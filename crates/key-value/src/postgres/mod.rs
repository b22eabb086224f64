//! A PostgreSQL database.
//!
//! `schema.sql` has the tables, and a function for each operation. A timestamp counts batches.
//! `url` and `pool` connect to the primary, `setup` creates the schema, `statements` runs calls.
//!
//! Each call states what this client has seen and written, so a database that went back in time
//! rejects it. After a batch with an unknown outcome, the next timestamp follows a fence: that batch
//! is then either written and as durable as any other, or can never be written.

mod pool;
mod setup;
mod statements;
mod url;

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;
use tokio_postgres::Row;
use tokio_postgres::types::{FromSql, Type};

use self::pool::Pool;
use self::statements::{Effect, Parameters};
use self::url::Target;
use crate::{Error, KeyValue, Pending, Scan, Timestamp, Write};

/// Statements at the same time. Writes have their own connections, so reads cannot delay them.
const READS_MAX: usize = 7;
const WRITES_MAX: usize = 3;

/// Old values that one transaction removes.
const COLLECTED_MAX: i64 = 5_000;

/// The time limit of a batch grows by this for each key.
const TIME_PER_WRITE: Duration = Duration::from_micros(200);

/// How to reach a database. It has no `Debug`, because the URL may contain the password.
#[derive(Clone)]
pub struct PostgresOptions {
    /// A connection URL of libpq.
    pub url: String,
    /// Time limit of one operation, with all repetitions.
    pub timeout: Duration,
    /// How long a timestamp can be read at least.
    pub history: Duration,
    /// The last [`Postgres::position`] of an earlier client; empty: there is none.
    pub last_position: Vec<i64>,
}

/// Why a database cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another attempt would fail in the same way.
    #[error("{0}")]
    Invalid(String),
    /// The database has lost acknowledged batches, and no operator has accepted that.
    #[error("{0}")]
    RolledBack(String),
    /// No primary responds.
    #[error("{0}")]
    Unreachable(String),
}

/// A client of a database.
pub struct Postgres {
    pool: Pool,
    read_slots: Semaphore,
    write_slots: Semaphore,
    timeout: Duration,
    history: Duration,
    /// The last accepted rollback when this client started.
    epoch: i64,
    id: i64,
    /// The latest timestamp that this client has seen, and that of its last batch.
    seen: AtomicI64,
    committed: AtomicI64,
    /// The numbers of batches with an unknown outcome, and of those that a fence has followed.
    doubts: AtomicU64,
    fenced_doubts: AtomicU64,
    fencing: Mutex<()>,
}

impl Postgres {
    /// Connects, and creates the schema `decube` if it is missing. The calling runtime drives the
    /// connections.
    pub async fn open(options: PostgresOptions) -> Result<Self, OpenError> {
        let pool = Pool::new(Target::parse(&options.url).map_err(OpenError::Invalid)?);
        let preparing = async {
            let connection = pool.take().await.map_err(|error| {
                let kind =
                    if error.is_rejected { OpenError::Invalid } else { OpenError::Unreachable };
                kind(error.reason)
            })?;
            let prepared = setup::prepare(&connection.client, &options.last_position);
            let epoch = timeout(options.timeout, prepared).await;
            pool.give_back(connection);
            epoch.map_err(|_late| OpenError::Unreachable("no response in time".to_owned()))?
        };
        let epoch = preparing.await.map_err(|mut error| {
            let (OpenError::Invalid(reason)
            | OpenError::RolledBack(reason)
            | OpenError::Unreachable(reason)) = &mut error;
            *reason = format!("cannot use PostgreSQL at {}: {reason}", pool.addresses());
            error
        })?;
        Ok(Self {
            pool,
            read_slots: Semaphore::new(READS_MAX),
            write_slots: Semaphore::new(WRITES_MAX),
            timeout: options.timeout,
            history: options.history,
            epoch,
            id: RandomState::new().hash_one(0).cast_signed(),
            seen: AtomicI64::new(0),
            committed: AtomicI64::new(0),
            doubts: AtomicU64::new(0),
            fenced_doubts: AtomicU64::new(0),
            fencing: Mutex::new(()),
        })
    }

    /// Names the last batch. With this, a later client notices a rollback while none has run.
    pub async fn position(&self) -> Result<Vec<i64>, Error> {
        self.column(self.call(Effect::Read, "SELECT decube.position($1)", &[]).await?.first(), 0)
    }

    /// Calls a function whose first parameter is what this client knows; see `decube.verify`.
    async fn call(
        &self,
        effect: Effect,
        statement: &str,
        parameters: &Parameters<'_>,
    ) -> Result<Vec<Row>, Error> {
        let known = vec![self.epoch, self.id, self.seen.load(SeqCst), self.committed.load(SeqCst)];
        let first: &Parameters<'_> = &[(&known, Type::INT8_ARRAY)];
        self.run(effect, statement, &[first, parameters].concat()).await
    }

    fn column<'a, T: FromSql<'a>>(&self, row: Option<&'a Row>, index: usize) -> Result<T, Error> {
        let value = row.and_then(|row| row.try_get(index).ok());
        value.ok_or_else(|| self.unavailable("a function of the schema `decube` was changed"))
    }

    async fn latest(&self) -> Result<Timestamp, Error> {
        let doubts = self.doubts.load(SeqCst);
        if self.fenced_doubts.load(SeqCst) < doubts {
            self.fence(doubts).await?;
        }
        let rows = self.call(Effect::Read, "SELECT decube.verify($1, NULL)", &[]).await?;
        let latest: i64 = self.column(rows.first(), 0)?;
        self.seen.fetch_max(latest, SeqCst);
        Ok(Timestamp(latest.cast_unsigned()))
    }

    async fn fence(&self, doubts: u64) -> Result<(), Error> {
        let Ok(_turn) = timeout(self.timeout, self.fencing.lock()).await else {
            return Err(self.unavailable("the outcome of an earlier write is still unknown"));
        };
        if self.fenced_doubts.load(SeqCst) < doubts {
            let fence = "SELECT decube.write($1, NULL, '{}', '{}')";
            self.note_commit(&self.call(Effect::Idempotent, fence, &[]).await?)?;
            self.fenced_doubts.fetch_max(doubts, SeqCst);
        }
        Ok(())
    }

    fn note_commit(&self, rows: &[Row]) -> Result<Timestamp, Error> {
        let committed = self.column::<Option<i64>>(rows.first(), 0)?.ok_or(Error::Conflict)?;
        self.seen.fetch_max(committed, SeqCst);
        self.committed.fetch_max(committed, SeqCst);
        Ok(Timestamp(committed.cast_unsigned()))
    }

    async fn get_all(&self, keys: Vec<Bytes>, at: Timestamp) -> Result<Vec<Option<Bytes>>, Error> {
        let names: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
        let parameters: &Parameters<'_> =
            &[(&at.0.cast_signed(), Type::INT8), (&names, Type::BYTEA_ARRAY)];
        let rows = self.call(Effect::Read, "SELECT * FROM decube.get($1, $2, $3)", parameters);
        let mut values = vec![None; keys.len()];
        for row in rows.await? {
            let index = usize::try_from(self.column::<i64>(Some(&row), 0)? - 1).ok();
            if let Some(value) = index.and_then(|index| values.get_mut(index)) {
                *value = Some(Bytes::copy_from_slice(self.column(Some(&row), 1)?));
            }
        }
        Ok(values)
    }

    async fn scan_page(&self, scan: Scan, at: Timestamp) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let parameters: &Parameters<'_> = &[
            (&at.0.cast_signed(), Type::INT8),
            (&scan.start.as_ref(), Type::BYTEA),
            (&scan.end.as_ref(), Type::BYTEA),
            (&i64::from(scan.limit), Type::INT8),
            (&scan.keys_only, Type::BOOL),
        ];
        let statement = "SELECT * FROM decube.scan($1, $2, $3, $4, $5, $6)";
        let mut pairs = Vec::new();
        for row in self.call(Effect::Read, statement, parameters).await? {
            let bytes = |index| self.column(Some(&row), index).map(Bytes::copy_from_slice);
            pairs.push((bytes(0)?, bytes(1)?));
        }
        pairs.sort_by(|(left, _), (right, _)| left.cmp(right));
        pairs.truncate(scan.limit as usize);
        Ok(pairs)
    }

    async fn write(&self, prepared: Timestamp, writes: Vec<Write>) -> Result<Timestamp, Error> {
        let names: Vec<&[u8]> = writes.iter().map(|write| write.key.as_ref()).collect();
        let contents: Vec<_> = writes.iter().map(|write| write.value.as_deref()).collect();
        let parameters: &Parameters<'_> = &[
            (&prepared.0.cast_signed(), Type::INT8),
            (&names, Type::BYTEA_ARRAY),
            (&contents, Type::BYTEA_ARRAY),
        ];
        let extra = TIME_PER_WRITE * u32::try_from(writes.len()).unwrap_or(u32::MAX);
        let statement = "SELECT decube.write($1, $2, $3, $4)";
        let rows = self.call(Effect::Batch(extra), statement, parameters).await;
        if matches!(rows, Err(Error::Unknown { .. })) {
            self.doubts.fetch_add(1, SeqCst);
        }
        self.note_commit(&rows?)
    }

    async fn collect(&self) -> Result<(), Error> {
        let history: &Parameters<'_> = &[(&self.history.as_secs_f64(), Type::FLOAT8)];
        self.run(Effect::Idempotent, "SELECT decube.expire($1)", history).await?;
        loop {
            let limit: &Parameters<'_> = &[(&COLLECTED_MAX, Type::INT8)];
            let rows = self.run(Effect::Idempotent, "SELECT decube.collect($1)", limit).await?;
            if self.column::<i64>(rows.first(), 0)? < COLLECTED_MAX {
                return Ok(());
            }
        }
    }
}

impl KeyValue for Postgres {
    fn timestamp(&self) -> Pending<'_, Timestamp> {
        Box::pin(self.latest())
    }

    fn get(&self, keys: Vec<Bytes>, at: Timestamp) -> Pending<'_, Vec<Option<Bytes>>> {
        Box::pin(self.get_all(keys, at))
    }

    fn scan(&self, scan: Scan, at: Timestamp) -> Pending<'_, Vec<(Bytes, Bytes)>> {
        Box::pin(self.scan_page(scan, at))
    }

    fn commit(&self, prepared: Timestamp, writes: Vec<Write>) -> Pending<'_, Timestamp> {
        Box::pin(self.write(prepared, writes))
    }

    fn collect_garbage(&self, _prefix: Bytes) -> Pending<'_, ()> {
        Box::pin(self.collect())
    }

    fn epoch(&self) -> u64 {
        self.epoch.cast_unsigned()
    }
}
