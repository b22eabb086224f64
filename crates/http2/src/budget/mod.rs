//! The memory that the clients of one port can make the server hold (design note 0049).
//!
//! Each connection has an [`Account`], and whatever holds memory for it has a [`Charge`] on that
//! account. A connection is *unknown* until the application admits it in the name of a user. Unknown
//! connections have a small share of their own, so they never compete with users.
//!
//! * A user's new input is rejected once the user holds three times what is still free. So one user
//!   gets at most three quarters, and the others always find room.
//! * Memory that cannot be rejected, such as an unread response, may exceed a share. Then the
//!   connections of the clients that hold most are evicted.
//! * Unknown clients are evicted rather than rejected: each user's new connection is unknown at first.

mod ledger;

use std::future::poll_fn;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;

use parking_lot::Mutex;

use self::ledger::{Client, Held, Ledger};

/// The socket and task of an idle connection.
const CONNECTION_BYTES: usize = 8 << 10;

/// The sizes of a [`Budget`].
#[derive(Clone, Copy, Debug)]
pub struct BudgetLimits {
    /// For the connections of all users.
    pub users_bytes: usize,
    /// For the input of one user's running requests, as a part of `users_bytes`.
    pub input_bytes_per_user: usize,
    /// For all unknown connections.
    pub unknown_bytes: usize,
    /// Unknown connections must not take all descriptors either.
    pub unknown_connections: usize,
}

impl Default for BudgetLimits {
    fn default() -> Self {
        Self {
            users_bytes: 928 << 20,
            input_bytes_per_user: 128 << 20,
            unknown_bytes: 96 << 20,
            unknown_connections: 10_000,
        }
    }
}

/// The state of a share, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub bytes: usize,
    pub bytes_max: usize,
    pub evicted_connections: u64,
    pub rejected_requests: u64,
}

/// The accounts of a port's connections. Any thread can use it.
pub struct Budget {
    limits: BudgetLimits,
    names: RandomState,
    /// No other lock is taken while this one is held.
    ledger: Mutex<Ledger>,
    evictions: Arc<AtomicU64>,
}

impl Budget {
    #[must_use]
    pub fn new(limits: BudgetLimits) -> Arc<Self> {
        let evictions = Arc::<AtomicU64>::default();
        let ledger = Mutex::new(Ledger::new(limits, Arc::clone(&evictions)));
        Arc::new(Self { limits, names: RandomState::new(), ledger, evictions })
    }

    /// Opens the account of a new connection from this address.
    #[must_use]
    pub fn open(self: &Arc<Self>, address: IpAddr) -> Account {
        // One machine can use all addresses of its IPv6 network.
        let address = match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address @ IpAddr::V4(_) => address,
        };
        let is_evicted = Arc::<AtomicBool>::default();
        let id = self.ledger.lock().open(address, CONNECTION_BYTES, Arc::clone(&is_evicted));
        let (budget, user) = (Arc::clone(self), AtomicU64::new(UNKNOWN));
        Account(Arc::new(Shared { budget, id, user, is_evicted }))
    }

    /// Evicts some unknown connections, because the port has no room for another. False if there
    /// are too few to be the cause.
    #[must_use]
    pub fn evict_unknown(&self) -> bool {
        self.ledger.lock().evict_unknown()
    }

    /// Changes whenever an account is evicted.
    #[must_use]
    pub fn evictions(&self) -> u64 {
        self.evictions.load(Ordering::Acquire)
    }

    /// The shares of unknown clients and of users, with their names in metrics.
    #[must_use]
    pub fn usage(&self) -> [(&'static str, Usage); 2] {
        let (unknown, users) = self.ledger.lock().usage();
        [("unknown", unknown), ("users", users)]
    }
}

const UNKNOWN: u64 = 0;

/// The memory of one connection and its requests, which may outlive it. Clones share it.
#[derive(Clone)]
pub struct Account(Arc<Shared>);

struct Shared {
    budget: Arc<Budget>,
    id: u64,
    /// The hash of the user's name, or [`UNKNOWN`].
    user: AtomicU64,
    is_evicted: Arc<AtomicBool>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.budget.ledger.lock().remove(self.id);
    }
}

/// The budget has no room for more input of this client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the requests of this client hold too much memory: try again")]
pub struct OverBudget;

impl Account {
    /// Serves the connection until it ends, or with `None` until it is evicted.
    pub async fn run<T>(&self, mut connection: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        let Shared { budget, id, .. } = &*self.0;
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        budget.ledger.lock().set_waker(*id, waker);
        let ended = poll_fn(|context| {
            if self.is_evicted() {
                return Poll::Ready(None);
            }
            connection.as_mut().poll(context).map(Some)
        })
        .await;
        let warning = budget.ledger.lock().close(*id, CONNECTION_BYTES);
        if let Some(clients) = warning {
            tracing::warn!(clients, "the memory budget of a port is full: connections are closed");
        }
        ended
    }

    /// Moves the connection to the share of users. The latest name counts.
    pub fn admit(&self, name: &[u8]) {
        let Shared { budget, id, user, .. } = &*self.0;
        let hash = budget.names.hash_one(name) | 1;
        if user.swap(hash, Ordering::Relaxed) != hash {
            budget.ledger.lock().transfer(*id, Client::User(hash));
        }
    }

    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.0.user.load(Ordering::Relaxed) != UNKNOWN
    }

    /// Whether the connection is being closed, so that work for it is wasted.
    #[must_use]
    pub fn is_evicted(&self) -> bool {
        self.0.is_evicted.load(Ordering::Acquire)
    }

    /// The most that one response counts, so that no response is too large for the budget.
    #[must_use]
    pub fn response_bytes_max(&self) -> usize {
        self.0.budget.limits.users_bytes / 4
    }

    /// An empty charge.
    #[must_use]
    pub fn charge(&self) -> Charge {
        Charge { account: self.clone(), held: Held::default() }
    }
}

/// Memory that counts for an account until this is dropped.
pub struct Charge {
    account: Account,
    held: Held,
}

impl Charge {
    /// Sets the size of memory that is held already. This may evict any connection, also this one.
    pub fn set(&mut self, bytes: usize) {
        let held = Held { bytes, input_bytes: 0 };
        if held != self.held {
            let Shared { budget, id, .. } = &*self.account.0;
            budget.ledger.lock().change(*id, self.held, held);
            self.held = held;
        }
    }

    /// Adds the memory for a new request.
    pub fn add_request(&mut self, bytes: usize) -> Result<(), OverBudget> {
        self.try_add(Held { bytes, input_bytes: 0 })
    }

    /// Adds more of a request's input: its body, or headers that continue in another frame.
    pub fn add_input(&mut self, bytes: usize) -> Result<(), OverBudget> {
        self.try_add(Held { bytes, input_bytes: bytes })
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.held.bytes
    }

    fn try_add(&mut self, more: Held) -> Result<(), OverBudget> {
        let Shared { budget, id, .. } = &*self.account.0;
        let ledger = &mut *budget.ledger.lock();
        ledger.check_room(*id, more)?;
        ledger.change(*id, Held::default(), more);
        self.held = self.held.replace(Held::default(), more);
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
