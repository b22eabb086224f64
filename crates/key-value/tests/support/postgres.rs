//! One real PostgreSQL for all tests of a program, with a database for each.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use decube_key_value::{Postgres, PostgresOptions};
use tokio_postgres::{Client, NoTls};

/// The script, which ends with its standard input, and the directory of the server's socket.
static SERVER: LazyLock<(Child, String)> = LazyLock::new(|| {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/support/postgres.sh");
    let mut script = Command::new(script)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the script starts");
    let mut directory = String::new();
    let output = script.stdout.take().expect("it is piped");
    BufReader::new(output).read_line(&mut directory).expect("it prints the directory");
    assert!(!directory.is_empty(), "PostgreSQL does not start: run `make postgresql`");
    (script, directory.trim().to_owned())
});

/// An empty database.
pub(crate) struct Database {
    pub(crate) url: String,
}

impl Database {
    pub(crate) async fn create() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("test{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let at = |name: &str| Self { url: format!("postgres://test@/{name}?host={}", SERVER.1) };
        at("postgres").execute(&format!("CREATE DATABASE {name}")).await;
        at(&name)
    }

    /// Its garbage collection keeps only what was replaced since the one before.
    pub(crate) fn options(&self, timeout: Duration) -> PostgresOptions {
        let url = self.url.clone();
        PostgresOptions { url, timeout, history: Duration::ZERO, last_position: Vec::new() }
    }

    pub(crate) async fn client(&self) -> Postgres {
        Postgres::open(self.options(Duration::from_secs(60))).await.expect("it opens")
    }

    pub(crate) async fn session(&self) -> Client {
        let (client, connection) =
            tokio_postgres::connect(&self.url, NoTls).await.expect("it runs");
        tokio::spawn(connection);
        client
    }

    pub(crate) async fn execute(&self, statements: &str) {
        self.session().await.batch_execute(statements).await.expect("they are valid");
    }

    pub(crate) async fn number(&self, query: &str) -> i64 {
        self.session().await.query_one(query, &[]).await.expect("it is valid").get(0)
    }
}
