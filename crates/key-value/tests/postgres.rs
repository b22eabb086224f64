//! What the engine on PostgreSQL does beyond the contract. Faults of the server itself are in
//! `tests/integration/store_postgres`.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

mod support;

use std::time::Duration;

use bytes::Bytes;
use decube_key_value::{
    Error, KeyValue, OpenError, Postgres, PostgresOptions, Scan, Timestamp, Write,
};

use self::support::postgres::Database;

const BACK_UP: &str = "CREATE TABLE clock AS TABLE decube.clock;
    CREATE TABLE clients AS TABLE decube.clients";
const RESTORE: &str = "TRUNCATE decube.clock, decube.clients;
    INSERT INTO decube.clock TABLE clock; INSERT INTO decube.clients TABLE clients";

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Write {
    Write { key: key.into(), value: Some(value.into()) }
}

async fn write(engine: &Postgres, writes: Vec<Write>) -> Timestamp {
    engine.commit(engine.timestamp().await.unwrap(), writes).await.unwrap()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn clients_that_start_together_create_one_schema() {
    let database = Database::create().await;
    let (one, two, _) = tokio::join!(database.client(), database.client(), database.client());
    let committed = write(&one, vec![put("a", "1")]).await;
    assert_eq!(two.timestamp().await.unwrap(), committed);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn keys_that_are_too_long_for_an_index_keep_their_order() {
    let engine = Database::create().await.client().await;
    // An index would compress a regular key.
    let mut state = 1_u32;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    });
    let long: Vec<u8> = noise.take(4_000).collect();
    let mut keys: Vec<Bytes> = (0..=99).map(|end| [&long[..], &[end]].concat().into()).collect();
    keys.extend([1_999, 2_000, 2_001].map(|length| Bytes::copy_from_slice(&long[..length])));
    keys.sort();
    let at = write(&engine, keys.iter().map(|key| put(key.clone(), key.clone())).collect()).await;
    write(&engine, keys.iter().step_by(3).map(|key| put(key.clone(), "later")).collect()).await;
    for (first, end, limit) in [(0, 102, 200), (1, 50, 7), (2, 3, 9), (40, 45, 9), (0, 1, 9)] {
        let scan =
            Scan { start: keys[first].clone(), end: keys[end].clone(), limit, keys_only: false };
        let found = engine.scan(scan, at).await.unwrap();
        let expected = keys[first..end].iter().take(limit as usize);
        assert!(found.into_iter().eq(expected.map(|key| (key.clone(), key.clone()))), "{first}");
    }
    assert!(engine.get(keys.clone(), at).await.unwrap().into_iter().eq(keys.into_iter().map(Some)));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_batch_that_is_still_running_is_decided_before_the_next_timestamp() {
    let database = Database::create().await;
    let engine = Postgres::open(database.options(Duration::from_secs(3))).await.unwrap();
    // Holds the next batch before it locks the clock, like a request that the network delays.
    let hold = "CREATE SEQUENCE calls;
        CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$ BEGIN
            IF nextval('calls') = 1 THEN PERFORM pg_advisory_xact_lock(1); END IF; RETURN NULL;
        END $$;
        CREATE TRIGGER hold BEFORE UPDATE ON decube.clock EXECUTE FUNCTION hold();
        SELECT pg_advisory_lock(1)";
    let holder = database.session().await;
    holder.batch_execute(hold).await.unwrap();
    let lost = engine.commit(engine.timestamp().await.unwrap(), vec![put("a", "1")]).await;
    assert!(matches!(lost, Err(Error::Unknown { .. })), "{lost:?}");
    let after = engine.timestamp().await.unwrap();
    assert_eq!(engine.get(vec!["a".into()], after).await.unwrap(), [None]);
    // The lock is granted in order, so the batch has ended when this returns.
    holder.batch_execute("SELECT pg_advisory_unlock(1); SELECT pg_advisory_lock(1)").await.unwrap();
    let later = engine.timestamp().await.unwrap();
    assert_eq!(engine.get(vec!["a".into()], later).await.unwrap(), [None]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_rollback_is_found_although_another_client_has_written_since() {
    let database = Database::create().await;
    let (witness, other) = (database.client().await, database.client().await);
    write(&witness, vec![put("a", "1")]).await;
    database.execute(BACK_UP).await;
    write(&witness, vec![put("a", "2")]).await;
    database.execute(RESTORE).await;
    for _ in 0..3 {
        write(&other, vec![put("b", "1")]).await;
    }
    for engine in [&witness, &other] {
        assert!(matches!(engine.timestamp().await, Err(Error::RolledBack { .. })));
    }
    let later = Postgres::open(database.options(Duration::from_secs(60))).await;
    assert!(matches!(later, Err(OpenError::RolledBack(reason)) if reason.contains("back in time")));

    database.execute("SELECT decube.accept_rollback()").await;
    assert!(witness.timestamp().await.unwrap_err().to_string().contains("restart this server"));
    let restarted = database.client().await;
    assert!(restarted.epoch() > witness.epoch());
    write(&restarted, vec![put("a", "3")]).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_client_that_finds_a_rollback_at_its_start_stops_the_others() {
    let open = async |database: &Database, position: &[i64]| {
        let options = database.options(Duration::from_secs(60));
        Postgres::open(PostgresOptions { last_position: position.to_vec(), ..options }).await
    };
    let database = Database::create().await;
    let (writer, reader) = (database.client().await, database.client().await);
    database.execute(BACK_UP).await;
    write(&writer, vec![put("a", "1")]).await;
    let position = reader.position().await.unwrap();
    open(&database, &position).await.unwrap();
    open(&Database::create().await, &position).await.unwrap();

    database.execute(RESTORE).await;
    let unaware = database.client().await;
    for _ in 0..3 {
        write(&unaware, vec![put("b", "1")]).await;
    }
    assert!(matches!(open(&database, &position).await, Err(OpenError::RolledBack(_))));
    assert!(matches!(unaware.position().await, Err(Error::RolledBack { .. })));

    database.execute("SELECT decube.accept_rollback()").await;
    let accepted = open(&database, &position).await.unwrap().position().await.unwrap();
    database.execute(RESTORE).await;
    assert!(matches!(open(&database, &accepted).await, Err(OpenError::RolledBack(_))));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn tables_stop_growing_under_churn_and_old_snapshots_fail() {
    let database = Database::create().await;
    let engine = database.client().await;
    let first = write(&engine, vec![put("a", "1")]).await;
    let mut sizes = Vec::new();
    for round in 0..24 {
        // Like the front end: keys that change, and a history that is appended to and compacted.
        let history = |round: i32, key| Bytes::from(format!("v{:04}{key:04}", round + 2));
        let writes = (0..300).flat_map(|key| {
            let changed = put(format!("k{key}"), vec![b'v'; 500]);
            let compacted = Write { key: history(round - 2, key), value: None };
            [changed, put(history(round, key), vec![b'v'; 500]), compacted]
        });
        write(&engine, writes.collect()).await;
        engine.collect_garbage(Bytes::new()).await.unwrap();
        database.execute("VACUUM (TRUNCATE false) decube.keys, decube.replaced").await;
        let size = "SELECT pg_total_relation_size('decube.keys') \
            + pg_total_relation_size('decube.replaced')";
        sizes.push(database.number(size).await);
    }
    assert!(sizes[23] < sizes[11] + sizes[11] / 5, "{sizes:?}");
    let old = engine.get(vec!["a".into()], first).await;
    assert!(old.unwrap_err().to_string().contains("versions are removed"));
    assert!(matches!(engine.commit(first, vec![put("k1", "2")]).await, Err(Error::Conflict)));
}
