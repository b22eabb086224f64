//! Servers on one engine, whose connections to it can fail.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decube_engine::{
    Command, KeyRange, LeaseId, Outcome, PutRequest, RangeRequest, Revision, WatchItem,
};
use decube_front_end::key_value::{self, KeyValue, Memory, Pending, Scan, Timestamp, Write};
use decube_front_end::{Error, FrontEnd, Options, Watchers};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const SEAT_TIME: Duration = Duration::from_millis(400);
const WAIT: Duration = Duration::from_secs(20);

/// A server that can be stopped, or cut off from the engine.
pub(crate) struct Server {
    pub(crate) front: Arc<FrontEnd>,
    pub(crate) link: Arc<Link>,
    stop: watch::Sender<bool>,
    part: JoinHandle<()>,
}

/// One server's connection to the shared engine.
pub(crate) struct Link {
    engine: Arc<Memory>,
    /// Held while the server is paused.
    pub(crate) open: tokio::sync::Mutex<()>,
    pub(crate) lost_commits: Mutex<u32>,
    /// The keys that were read without their values.
    pub(crate) counted: Mutex<usize>,
    /// The time of each batch with several keys, so not of those that renew the seat.
    pub(crate) batch_time: Mutex<Duration>,
}

impl Link {
    async fn pass(&self) {
        drop(self.open.lock().await);
    }
}

impl KeyValue for Link {
    fn timestamp(&self) -> Pending<'_, Timestamp> {
        Box::pin(async {
            self.pass().await;
            self.engine.timestamp().await
        })
    }

    fn get(&self, keys: Vec<Bytes>, at: Timestamp) -> Pending<'_, Vec<Option<Bytes>>> {
        Box::pin(async move {
            self.pass().await;
            self.engine.get(keys, at).await
        })
    }

    fn scan(&self, scan: Scan, at: Timestamp) -> Pending<'_, Vec<(Bytes, Bytes)>> {
        Box::pin(async move {
            self.pass().await;
            let keys_only = scan.keys_only;
            let page = self.engine.scan(scan, at).await?;
            *self.counted.lock() += if keys_only { page.len() } else { 0 };
            Ok(page)
        })
    }

    fn commit(&self, prepared: Timestamp, writes: Vec<Write>) -> Pending<'_, Timestamp> {
        Box::pin(async move {
            self.pass().await;
            let time = *self.batch_time.lock();
            if writes.len() > 1 && !time.is_zero() {
                sleep(time).await;
            }
            let committed = self.engine.commit(prepared, writes).await?;
            let mut lost = self.lost_commits.lock();
            if *lost > 0 {
                *lost -= 1;
                return Err(key_value::Error::Unknown { reason: "lost by the test".into() });
            }
            Ok(committed)
        })
    }
}

impl Server {
    pub(crate) async fn start(engine: &Arc<Memory>, address: &str) -> Self {
        let link = Arc::new(Link {
            engine: Arc::clone(engine),
            open: tokio::sync::Mutex::default(),
            lost_commits: Mutex::default(),
            counted: Mutex::default(),
            batch_time: Mutex::default(),
        });
        let options = Options { seat_time: SEAT_TIME, ..Options::default() };
        let shared = Arc::<Link>::clone(&link);
        let front = Arc::new(FrontEnd::open(shared, options).await.unwrap());
        let (stop, stopped) = watch::channel(false);
        let part = front.campaign(address.to_owned(), stopped);
        Self { front, link, stop, part }
    }

    /// Waits until this server writes.
    pub(crate) async fn lead(&self) {
        self.wait(|front| matches!(front.other_writer(), Ok(None))).await;
    }

    pub(crate) async fn wait(&self, holds: impl Fn(&FrontEnd) -> bool) {
        let waiting = async {
            while !holds(&self.front) {
                tokio::task::yield_now().await;
            }
        };
        timeout(WAIT, waiting).await.unwrap();
    }

    pub(crate) async fn put(&self, key: &str, value: &str) -> Result<Revision, Error> {
        self.put_with(key, value, LeaseId::NONE).await
    }

    pub(crate) async fn put_with(
        &self,
        key: &str,
        value: &str,
        lease: LeaseId,
    ) -> Result<Revision, Error> {
        let (key, value) = (Bytes::from(key.to_owned()), Bytes::from(value.to_owned()));
        let put = PutRequest { key, value, lease, ..PutRequest::default() };
        match self.front.execute(Command::Put(put)).await? {
            Outcome::Put(put) => Ok(put.revision),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn values(&self, revision: i64) -> Result<Vec<String>, Error> {
        let range = KeyRange { key: "\0".into(), end: "\0".into() };
        let revision = Revision(revision);
        let request = RangeRequest { range, revision, ..RangeRequest::default() };
        let found = self.front.range(&request).await?;
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        Ok(found.records.iter().map(|kv| text(kv.key()) + "=" + &text(kv.value())).collect())
    }

    pub(crate) async fn end(self) {
        self.stop.send_replace(true);
        timeout(WAIT, self.part).await.unwrap().unwrap();
    }
}

pub(crate) async fn next(watchers: &mut Watchers) -> Vec<WatchItem> {
    loop {
        timeout(WAIT, watchers.wait()).await.unwrap();
        let items = watchers.take().await;
        if !items.is_empty() {
            return items;
        }
    }
}
