//! Runs statements: repeats them until their time limit, and decides what a failure means.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use tokio_postgres::Row;
use tokio_postgres::error::Severity;
use tokio_postgres::types::{ToSql, Type};

use super::Postgres;
use super::pool::describe;
use crate::Error;

const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) const ROLLED_BACK: &str = "PostgreSQL has gone back in time, and has lost acknowledged \
    writes: see `decube manual postgresql#the-database-went-back-in-time`";
const ROLLBACK_ACCEPTED: &str = "a rollback of PostgreSQL was accepted: restart this server";

pub(super) type Parameters<'a> = [(&'a (dyn ToSql + Sync), Type)];

/// What a statement does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Read,
    /// It may run twice.
    Idempotent,
    /// It is repeated only if it has certainly failed. It has this much additional time.
    Batch(Duration),
}

impl Postgres {
    /// Runs one statement as one transaction. It is unnamed, so a pooler needs no state for it.
    pub(super) async fn run(
        &self,
        effect: Effect,
        statement: &str,
        parameters: &Parameters<'_>,
    ) -> Result<Vec<Row>, Error> {
        let (extra, is_batch) = match effect {
            Effect::Batch(extra) => (extra, true),
            Effect::Read | Effect::Idempotent => (Duration::ZERO, false),
        };
        let deadline = Instant::now() + self.timeout;
        let slots = if effect == Effect::Read { &self.read_slots } else { &self.write_slots };
        let Ok(_slot) = timeout_at(deadline, slots.acquire()).await else {
            return Err(self.unavailable("all connections are busy"));
        };
        let mut reason = "no connection in time".to_owned();
        while let Ok(connection) = timeout_at(deadline, self.pool.take()).await {
            match connection {
                Ok(connection) => {
                    let running = connection.client.query_typed(statement, parameters);
                    let error = match timeout_at(deadline + extra, running).await {
                        Ok(Ok(rows)) => {
                            self.pool.give_back(connection);
                            return Ok(rows);
                        }
                        Ok(Err(error)) => Some(error),
                        Err(_late) => None,
                    };
                    self.pool.clear();
                    reason = error.as_ref().map_or("no response in time".to_owned(), describe);
                    if let Some(code) = error.as_ref().and_then(abort_code) {
                        self.check_retry(code, &reason, &connection.client).await?;
                    } else if is_batch {
                        return Err(Error::Unknown { reason: self.located(&reason).into() });
                    }
                }
                Err(error) => reason = error.reason,
            }
            if Instant::now() + RETRY_DELAY >= deadline {
                break;
            }
            sleep(RETRY_DELAY).await;
        }
        Err(self.unavailable(&reason))
    }

    /// Fails unless a transaction that was aborted with this code is worth another attempt.
    async fn check_retry(
        &self,
        code: &str,
        reason: &str,
        client: &tokio_postgres::Client,
    ) -> Result<(), Error> {
        match code {
            // A standby, a lock that is held for long, and a stricter default isolation.
            "25006" | "55P03" | "40001" | "40P01" => Ok(()),
            "DC001" => Err(Error::RolledBack { reason: ROLLBACK_ACCEPTED }),
            "DC002" => Err(Error::RolledBack { reason: ROLLED_BACK }),
            "DC003" => {
                // Stops the clients that have not seen the lost writes, and those that start later.
                // If this fails, the next operation finds the loss again.
                let mark = "UPDATE decube.clock SET is_rolled_back = true WHERE epoch <= $1";
                let epoch: &Parameters<'_> = &[(&self.epoch, Type::INT8)];
                drop(tokio::time::timeout(self.timeout, client.query_typed(mark, epoch)).await);
                Err(Error::RolledBack { reason: ROLLED_BACK })
            }
            "54000" => Err(Error::TooLarge),
            _ => Err(self.unavailable(reason)),
        }
    }

    pub(super) fn unavailable(&self, reason: &str) -> Error {
        Error::Unavailable { reason: self.located(reason).into() }
    }

    fn located(&self, reason: &str) -> String {
        format!("PostgreSQL at {}: {reason}", self.pool.addresses())
    }
}

/// The code of an error that proves an abort. A server that shuts down, and a pooler that has lost
/// its server, also report errors for transactions that are committed.
fn abort_code(error: &tokio_postgres::Error) -> Option<&str> {
    let error = error.as_db_error()?;
    let code = error.code().code();
    let is_doubtful = ["08", "57P", "58", "XX"].iter().any(|class| code.starts_with(class));
    (error.parsed_severity() == Some(Severity::Error) && !is_doubtful).then_some(code)
}
