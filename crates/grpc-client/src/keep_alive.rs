//! Detects a connection whose peer is gone, with HTTP/2 pings.
//!
//! etcd disconnects a client that pings without an open call. So a ping that is due on an idle
//! connection waits for the next call.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The interval of pings, and the time limit for their acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct KeepAlive {
    pub interval: Duration,
    pub timeout: Duration,
}

/// What the calls of a connection do.
#[derive(Default)]
pub(crate) struct Activity {
    open_calls: AtomicUsize,
    call_started: Notify,
    has_received: AtomicBool,
}

impl Activity {
    pub(crate) fn record_start(&self) {
        if self.open_calls.fetch_add(1, Relaxed) == 0 {
            self.call_started.notify_one();
        }
    }

    pub(crate) fn record_end(&self) {
        self.open_calls.fetch_sub(1, Relaxed);
    }

    pub(crate) fn record_data(&self) {
        self.has_received.store(true, Relaxed);
    }
}

impl KeepAlive {
    /// Sends pings, and returns when the peer has not acknowledged one.
    pub(crate) async fn wait_until_silent(self, mut pings: PingPong, activity: &Activity) {
        loop {
            sleep(self.interval).await;
            while activity.open_calls.load(Relaxed) == 0 {
                activity.call_started.notified().await;
            }
            activity.has_received.store(false, Relaxed);
            let mut acknowledged = std::pin::pin!(pings.ping(Ping::opaque()));
            // On a slow network, the acknowledgement can be behind a large response.
            while timeout(self.timeout, &mut acknowledged).await.is_err() {
                if !activity.has_received.swap(false, Relaxed) {
                    return;
                }
            }
        }
    }
}
