//! A TiKV cluster, over its own protocol.
//!
//! `driver` finds regions and stores, `timestamps` fetches timestamps, `regions` sends requests to
//! the right stores. On these, `reads`, `commit` and `locks` are the transactions. `garbage`
//! advances the safe point. Every operation repeats its calls until its time limit.

mod attempts;
mod channels;
mod commit;
mod driver;
mod encoding;
mod garbage;
mod locks;
mod reads;
mod regions;
mod timestamps;
mod wire;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use decube_tls::ClientTls;

use self::attempts::Attempts;
use self::channels::Channels;
use self::driver::Driver;
use self::regions::Regions;
use self::timestamps::Timestamps;
use crate::{Error, KeyValue, Pending, Scan, Timestamp, Write};

/// Reads and batches at an older timestamp fail, because their versions may be removed.
const SNAPSHOT_AGE_MAX_MS: u64 = 10 * 60 * 1000;

/// How to reach a cluster.
#[derive(Clone)]
pub struct TikvOptions {
    /// The addresses of the placement drivers, as `host:port` or URLs.
    pub endpoints: Vec<String>,
    /// The certificates for connections to all servers of the cluster; `None`: without TLS.
    pub tls: Option<ClientTls>,
    /// Time limit of one operation, with all repetitions.
    pub timeout: Duration,
}

/// A client of a cluster.
pub struct Tikv {
    driver: Arc<Driver>,
    regions: Regions,
    timestamps: Timestamps,
    timeout: Duration,
    /// Whether keys of other programs were found, and reported.
    is_shared: AtomicBool,
}

impl Tikv {
    /// Creates a client, which connects with its first operation. The calling runtime drives its
    /// connections.
    #[must_use]
    pub fn new(options: TikvOptions) -> Self {
        let TikvOptions { endpoints, tls, timeout } = options;
        let channels = Arc::new(Channels::new(tls));
        let driver = Arc::new(Driver::new(endpoints, Arc::clone(&channels)));
        let timestamps = Timestamps::start(Arc::clone(&driver));
        let regions = Regions::new(Arc::clone(&driver), channels);
        Self { driver, regions, timestamps, timeout, is_shared: AtomicBool::new(false) }
    }

    fn attempts(&self) -> Attempts {
        Attempts::within(self.timeout)
    }

    async fn next_timestamp(&self) -> Result<Timestamp, Error> {
        self.timestamps.next(&mut self.attempts()).await
    }
}

impl KeyValue for Tikv {
    fn timestamp(&self) -> Pending<'_, Timestamp> {
        Box::pin(self.next_timestamp())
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

    fn collect_garbage(&self, prefix: Bytes) -> Pending<'_, ()> {
        Box::pin(self.collect(prefix))
    }
}
