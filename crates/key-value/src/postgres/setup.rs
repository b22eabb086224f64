//! Checks a database, and creates the store's schema if it has none.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::OpenError;
use super::pool::describe;
use super::statements::ROLLED_BACK;

const SCHEMA: &str = include_str!("schema.sql");

/// The version of `schema.sql`.
const FORMAT: i32 = 1;

/// Older ones have no incremental sort, which scans need.
const SERVER_VERSION_MIN: i32 = 13_00_00;

/// The advisory lock of servers that start at the same time: "decube" in ASCII.
const CREATION_LOCK: i64 = 0x6465_6375_6265;

/// Prepares the database, and returns its epoch. Marks it if it is older than the position `seen`.
pub(super) async fn prepare(client: &Client, seen: &[i64]) -> Result<i64, OpenError> {
    let settings = "SELECT current_setting('server_version_num')::integer, \
        current_setting('fsync')::boolean, to_regclass('decube.clock') IS NOT NULL";
    let server = client.query_typed_one(settings, &[]).await?;
    if server.try_get::<_, i32>(0)? < SERVER_VERSION_MIN {
        return Err(OpenError::Invalid("PostgreSQL 13 or later is needed".to_owned()));
    }
    if !server.try_get::<_, bool>(1)? {
        tracing::warn!("PostgreSQL runs with fsync = off: a power failure can destroy the store");
    }
    if !server.try_get::<_, bool>(2)? {
        client.batch_execute(&creation()).await?;
    }
    let format = client.query_typed_one("SELECT format FROM decube.clock", &[]).await?;
    if format.try_get::<_, i32>(0)? != FORMAT {
        let reason = "a later version of DeCube has written the database: upgrade this server";
        return Err(OpenError::Invalid(reason.to_owned()));
    }
    client.query_typed("SELECT decube.check_position($1)", &[(&seen, Type::INT8_ARRAY)]).await?;
    let clock = "SELECT epoch, is_rolled_back FROM decube.clock";
    let clock = client.query_typed_one(clock, &[]).await?;
    if clock.try_get(1)? {
        return Err(OpenError::RolledBack(ROLLED_BACK.to_owned()));
    }
    Ok(clock.try_get(0)?)
}

/// `CREATE SCHEMA IF NOT EXISTS` would need the right to create it, also if it exists. The checks
/// read the catalog itself, because the session's cache of names may predate the lock.
fn creation() -> String {
    format!(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        DO $create$ BEGIN
            PERFORM pg_advisory_xact_lock({CREATION_LOCK});
            IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'decube') THEN
                CREATE SCHEMA decube;
            END IF;
            IF NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'decube' AND tablename = 'clock')
            THEN
                EXECUTE $schema$ {SCHEMA} $schema$;
            END IF;
        END $create$"
    )
}

impl From<tokio_postgres::Error> for OpenError {
    fn from(error: tokio_postgres::Error) -> Self {
        let reason = describe(&error);
        match error.code().map(tokio_postgres::error::SqlState::code) {
            Some("42501") => Self::Invalid(format!(
                "{reason}: the user must own the database, or a schema `decube` in it"
            )),
            Some(code) if code.starts_with("42") => {
                Self::Invalid(format!("cannot use the schema `decube`: {reason}"))
            }
            _ => Self::Unreachable(reason),
        }
    }
}
