//! The sums of a budget, and its decisions: which input is rejected, and who is evicted.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;
use std::time::Duration;

use tokio::time::Instant;

use super::{BudgetLimits, OverBudget, Usage};

/// A user may hold this many times the free bytes.
const HELD_PER_FREE_BYTE: usize = 3;

/// An eviction frees this fraction of its limit, so that the search for victims is rare.
const EVICTED_FRACTION: usize = 8;

/// So few unknown connections are not what fills a port.
const FEW_CONNECTIONS: usize = 8;

/// Smaller and younger unknown connections count as this large and old. So small ones go by age, and
/// a large one cannot hide behind being new.
const WEIGHED_BYTES_MIN: usize = 64 << 10;
const WEIGHED_AGE_MIN: Duration = Duration::from_millis(100);

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Connections of the same client share its fate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Client {
    Unknown(IpAddr),
    User(u64),
}

impl Client {
    fn is_unknown(self) -> bool {
        matches!(self, Self::Unknown(_))
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) bytes: usize,
    /// A part of `bytes`.
    pub(super) input_bytes: usize,
}

impl Held {
    /// The sum after one of its parts has changed.
    pub(super) fn replace(self, old: Self, new: Self) -> Self {
        Self {
            bytes: self.bytes - old.bytes + new.bytes,
            input_bytes: self.input_bytes - old.input_bytes + new.input_bytes,
        }
    }
}

struct Entry {
    client: Client,
    held: Held,
    opened: Instant,
    /// False once its connection has ended or is evicted.
    is_open: bool,
    is_evicted: Arc<AtomicBool>,
    waker: Option<Waker>,
}

impl Entry {
    fn is_evicted(&self) -> bool {
        self.is_evicted.load(Ordering::Relaxed)
    }

    /// Of a client's connections, the heaviest is evicted first. A user's connection is unknown
    /// only for a moment, so unknown ones get heavier with age.
    fn weight(&self, now: Instant) -> u128 {
        if !self.client.is_unknown() {
            return self.held.bytes as u128;
        }
        let age = now.saturating_duration_since(self.opened) + WEIGHED_AGE_MIN;
        self.held.bytes.max(WEIGHED_BYTES_MIN) as u128 * age.as_micros()
    }
}

#[derive(Default)]
struct Share {
    usage: Usage,
    /// The part of the bytes that evicted accounts have not released yet.
    evicted_bytes: usize,
    connections: usize,
    warned_at: Option<Instant>,
}

impl Share {
    fn remaining_bytes(&self) -> usize {
        self.usage.bytes - self.evicted_bytes
    }
}

/// The sums over the entries.
#[derive(Default)]
struct Sums {
    unknown: Share,
    users: Share,
    by_user: HashMap<u64, Held>,
}

impl Sums {
    fn share(&mut self, is_unknown: bool) -> &mut Share {
        if is_unknown { &mut self.unknown } else { &mut self.users }
    }

    /// Follows a change of an entry's bytes.
    fn replace(&mut self, entry: &Entry, old: Held, new: Held) {
        let share = self.share(entry.client.is_unknown());
        share.usage.bytes = share.usage.bytes - old.bytes + new.bytes;
        if entry.is_evicted() {
            share.evicted_bytes = share.evicted_bytes - old.bytes + new.bytes;
        }
        if let Client::User(user) = entry.client {
            let held = self.by_user.entry(user).or_default();
            *held = held.replace(old, new);
            if held.bytes == 0 {
                self.by_user.remove(&user);
            }
        }
    }

    fn add(&mut self, entry: &Entry) {
        self.replace(entry, Held::default(), entry.held);
        self.share(entry.client.is_unknown()).connections += usize::from(entry.is_open);
    }

    fn subtract(&mut self, entry: &Entry) {
        self.replace(entry, entry.held, Held::default());
        self.share(entry.client.is_unknown()).connections -= usize::from(entry.is_open);
    }
}

pub(super) struct Ledger {
    limits: BudgetLimits,
    entries: HashMap<u64, Entry>,
    last_id: u64,
    sums: Sums,
    evictions: Arc<AtomicU64>,
}

impl Ledger {
    pub(super) fn new(limits: BudgetLimits, evictions: Arc<AtomicU64>) -> Self {
        let mut sums = Sums::default();
        sums.unknown.usage.bytes_max = limits.unknown_bytes;
        sums.users.usage.bytes_max = limits.users_bytes;
        Self { limits, entries: HashMap::new(), last_id: 0, sums, evictions }
    }

    pub(super) fn usage(&self) -> (Usage, Usage) {
        (self.sums.unknown.usage, self.sums.users.usage)
    }

    pub(super) fn open(&mut self, from: IpAddr, bytes: usize, is_evicted: Arc<AtomicBool>) -> u64 {
        if self.sums.unknown.connections >= self.limits.unknown_connections {
            self.evict_unknown();
        }
        let (client, held) = (Client::Unknown(from), Held { bytes, input_bytes: 0 });
        let opened = Instant::now();
        let entry = Entry { client, held, opened, is_open: true, is_evicted, waker: None };
        self.sums.add(&entry);
        self.last_id += 1;
        self.entries.insert(self.last_id, entry);
        self.enforce(true);
        self.last_id
    }

    pub(super) fn set_waker(&mut self, id: u64, waker: Waker) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.waker = Some(waker);
        }
    }

    /// Notes the end of a connection, which frees the bytes of [`Self::open`]. Returns the name of
    /// its share, if that is worth a warning.
    pub(super) fn close(&mut self, id: u64, bytes: usize) -> Option<&'static str> {
        self.change(id, Held { bytes, input_bytes: 0 }, Held::default());
        self.update(id, |entry| (entry.is_open, entry.waker) = (false, None));
        let is_unknown =
            self.entries.get(&id).filter(|entry| entry.is_evicted())?.client.is_unknown();
        let warned_at = &mut self.sums.share(is_unknown).warned_at;
        if warned_at.is_some_and(|time| time.elapsed() < WARNING_INTERVAL) {
            return None;
        }
        *warned_at = Some(Instant::now());
        Some(if is_unknown { "unknown" } else { "users" })
    }

    pub(super) fn remove(&mut self, id: u64) {
        if let Some(entry) = self.entries.remove(&id) {
            self.sums.subtract(&entry);
        }
    }

    pub(super) fn transfer(&mut self, id: u64, client: Client) {
        self.update(id, |entry| entry.client = client);
        self.enforce(client.is_unknown());
    }

    /// Replaces a part of what an account holds.
    pub(super) fn change(&mut self, id: u64, old: Held, new: Held) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.held = entry.held.replace(old, new);
        self.sums.replace(entry, old, new);
        if new.bytes > old.bytes {
            let is_unknown = entry.client.is_unknown();
            self.enforce(is_unknown);
        }
    }

    pub(super) fn check_room(&mut self, id: u64, more: Held) -> Result<(), OverBudget> {
        let entry = self.entries.get(&id).filter(|entry| !entry.is_evicted()).ok_or(OverBudget)?;
        let Sums { unknown, users, by_user } = &mut self.sums;
        let (has_room, share) = match entry.client {
            // Evictions make room, unless the application is slow to let go of their requests.
            Client::Unknown(_) => (unknown.evicted_bytes <= self.limits.unknown_bytes, unknown),
            Client::User(user) => {
                let held = by_user.get(&user).copied().unwrap_or_default();
                let held = held.replace(Held::default(), more);
                let free = self.limits.users_bytes.saturating_sub(users.usage.bytes + more.bytes);
                let is_input_allowed =
                    more.input_bytes == 0 || held.input_bytes <= self.limits.input_bytes_per_user;
                let is_fair = held.bytes <= free.saturating_mul(HELD_PER_FREE_BYTE);
                (is_input_allowed && is_fair, users)
            }
        };
        share.usage.rejected_requests += u64::from(!has_room);
        if has_room { Ok(()) } else { Err(OverBudget) }
    }

    pub(super) fn evict_unknown(&mut self) -> bool {
        let connections = self.sums.unknown.connections;
        if connections <= FEW_CONNECTIONS {
            return false;
        }
        let target = connections - connections / EVICTED_FRACTION;
        self.evict_while(true, |share| share.connections > target);
        true
    }

    /// Evicts if a share is over its limit. For users, that leaves some room too: their requests
    /// would all be rejected otherwise.
    fn enforce(&mut self, is_unknown: bool) {
        let share = self.sums.share(is_unknown);
        let limit = share.usage.bytes_max;
        if share.remaining_bytes() > limit {
            let target = limit - limit / EVICTED_FRACTION;
            self.evict_while(is_unknown, |share| share.remaining_bytes() > target);
        }
    }

    fn evict_while(&mut self, is_unknown: bool, is_full: impl Fn(&Share) -> bool) {
        for id in self.victims(is_unknown) {
            if !is_full(self.sums.share(is_unknown)) {
                break;
            }
            let mut was_open = false;
            self.update(id, |entry| {
                was_open = std::mem::take(&mut entry.is_open);
                entry.is_evicted.store(true, Ordering::Release);
                entry.waker.take().into_iter().for_each(Waker::wake);
            });
            self.sums.share(is_unknown).usage.evicted_connections += u64::from(was_open);
        }
        self.evictions.fetch_add(1, Ordering::Release);
    }

    /// The accounts of a share in the order of eviction: always the heaviest of the client that then
    /// holds most. So each is ranked by what its client holds in it and in lighter ones.
    fn victims(&self, is_unknown: bool) -> impl Iterator<Item = u64> + use<> {
        let now = Instant::now();
        let mut accounts: Vec<_> = (self.entries.iter())
            .filter(|(_, entry)| entry.client.is_unknown() == is_unknown && !entry.is_evicted())
            .map(|(id, entry)| (entry.client, entry.weight(now), Reverse(*id), entry.held.bytes))
            .collect();
        accounts.sort_unstable();
        let mut ranked = Vec::with_capacity(accounts.len());
        for of_client in accounts.chunk_by(|one, other| one.0 == other.0) {
            let mut held_bytes = 0;
            for (_, _, Reverse(id), bytes) in of_client {
                held_bytes += bytes;
                ranked.push((Reverse(held_bytes), *id));
            }
        }
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, id)| id)
    }

    fn update(&mut self, id: u64, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.entries.get_mut(&id) {
            self.sums.subtract(entry);
            change(entry);
            self.sums.add(entry);
        }
    }
}
