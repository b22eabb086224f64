//! Finds the regions of keys, and sends requests to the stores that lead them.
//!
//! A region's location is cached until a store disagrees. So a request may arrive at the wrong
//! store or with an old range; the store then executes nothing, and the keys are located again.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use parking_lot::Mutex;
use tonic::Code;

use super::attempts::Attempts;
use super::channels::{self, Channels};
use super::driver::{Driver, describe};
use super::encoding::{decode, encode};
use super::wire::metapb::{Peer, RegionEpoch};
use super::wire::tikvpb::{Context, RegionError};
use super::wire::{FromRegion, ToRegion};
use crate::{Error, Write};

/// Time limit of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Size of the keys and values in one request, unless a single pair is larger.
const REQUEST_BYTES_MAX: usize = 2 << 20;

/// The bytes that a store adds to each key in its log, whose entries have a size limit.
const KEY_OVERHEAD_BYTES: usize = 128;

/// Calls of one operation at the same time. Further ones would spend their time limit in a queue.
const CALLS_MAX: usize = 16;

/// A region as last seen.
#[derive(Clone, Debug)]
pub(super) struct Region {
    id: u64,
    epoch: Option<RegionEpoch>,
    /// Encoded, like the end.
    start: Vec<u8>,
    end: Vec<u8>,
    leader: Peer,
    address: String,
}

impl Region {
    /// The first key after the region; empty if there is none.
    pub(super) fn end(&self) -> Bytes {
        decode(&self.end).into()
    }

    fn contains(&self, encoded: &[u8]) -> bool {
        *self.start <= *encoded && (self.end.is_empty() || *encoded < *self.end)
    }
}

/// Why a region did not respond.
#[derive(Debug)]
pub(super) enum RegionFailure {
    /// It executed nothing.
    Nothing(String),
    /// The response was lost, so the request may have been executed.
    Lost(String),
    /// The request is too large.
    TooLarge,
}

impl fmt::Display for RegionFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing(reason) | Self::Lost(reason) => f.write_str(reason),
            Self::TooLarge => f.write_str("the request is too large"),
        }
    }
}

/// An item that is routed to the region of its key.
pub(super) trait Located {
    fn key(&self) -> &Bytes;
    fn size_bytes(&self) -> usize;
}

impl Located for Bytes {
    fn key(&self) -> &Bytes {
        self
    }

    fn size_bytes(&self) -> usize {
        KEY_OVERHEAD_BYTES + self.len()
    }
}

impl Located for Write {
    fn key(&self) -> &Bytes {
        &self.key
    }

    fn size_bytes(&self) -> usize {
        self.key.size_bytes() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The region cache, by encoded start key.
pub(super) struct Regions {
    driver: Arc<Driver>,
    channels: Arc<Channels>,
    cached: Mutex<BTreeMap<Vec<u8>, Arc<Region>>>,
    addresses: Mutex<HashMap<u64, String>>,
}

impl Regions {
    pub(super) fn new(driver: Arc<Driver>, channels: Arc<Channels>) -> Self {
        Self { driver, channels, cached: Mutex::default(), addresses: Mutex::default() }
    }

    /// The region of a key.
    pub(super) async fn find(
        &self,
        key: &[u8],
        attempts: &mut Attempts,
    ) -> Result<Arc<Region>, Error> {
        let encoded = encode(key);
        let cached = {
            let cached = self.cached.lock();
            let up_to = (Bound::Unbounded, Bound::Included(&*encoded));
            cached.range::<[u8], _>(up_to).next_back().map(|(_, region)| Arc::clone(region))
        };
        if let Some(region) = cached.filter(|region| region.contains(&encoded)) {
            return Ok(region);
        }
        let (found, leader) = self.driver.region(&encoded, attempts).await?;
        let region = Arc::new(Region {
            id: found.id,
            epoch: found.region_epoch,
            start: found.start_key.to_vec(),
            end: found.end_key.to_vec(),
            address: self.address(leader.store_id, attempts).await?,
            leader,
        });
        self.cached.lock().insert(region.start.clone(), Arc::clone(&region));
        Ok(region)
    }

    async fn address(&self, store: u64, attempts: &mut Attempts) -> Result<String, Error> {
        if let Some(address) = self.addresses.lock().get(&store) {
            return Ok(address.clone());
        }
        let address = self.driver.store(store, attempts).await?;
        self.addresses.lock().insert(store, address.clone());
        Ok(address)
    }

    /// Forgets a region, and the address of its leader, which may have moved to another machine.
    fn forget(&self, region: &Region) {
        self.cached.lock().remove(&region.start);
        self.addresses.lock().remove(&region.leader.store_id);
    }

    /// Sends a request to a region once.
    pub(super) async fn send<Request: ToRegion>(
        &self,
        region: &Region,
        request: Request,
        attempts: &Attempts,
    ) -> Result<Request::Reply, RegionFailure> {
        let context =
            Context { region_id: region.id, region_epoch: region.epoch, peer: Some(region.leader) };
        let channel = self.channels.to(&region.address);
        let channel = channel.map_err(|error| RegionFailure::Nothing(error.to_string()))?;
        let limit = CALL_TIMEOUT.min(attempts.left());
        let request = request.for_region(context);
        let response = channels::call(channel, Request::PATH, request, limit).await;
        let mut reply: Request::Reply = response.map_err(|status| {
            self.forget(region);
            match status.code() {
                Code::ResourceExhausted => RegionFailure::TooLarge,
                _ => RegionFailure::Lost(describe(&status)),
            }
        })?;
        match reply.take_failure() {
            None => Ok(reply),
            Some(rejected) => {
                self.forget(region);
                Err(failure(rejected))
            }
        }
    }

    /// Sends a request for the part of a range in its first region, until it gets a response. Also
    /// returns where the rest of the range starts, if there is any. An empty `end` is infinite.
    pub(super) async fn send_first<Request: ToRegion>(
        &self,
        start: &Bytes,
        end: &Bytes,
        request: impl Fn(Bytes, Bytes) -> Request,
        attempts: &mut Attempts,
    ) -> Result<(Request::Reply, Option<Bytes>), Error> {
        loop {
            let region = self.find(start, attempts).await?;
            let rest = Some(region.end())
                .filter(|rest| !rest.is_empty() && (end.is_empty() || rest < end));
            let part = request(start.clone(), rest.clone().unwrap_or_else(|| end.clone()));
            match self.send(&region, part, attempts).await {
                Ok(reply) => return Ok((reply, rest)),
                Err(RegionFailure::TooLarge) => return Err(Error::TooLarge),
                Err(failure) => attempts.pause(failure).await?,
            }
        }
    }

    /// Sends the items to their regions, at the same time, until all have responded.
    pub(super) async fn send_all<Item: Located, Request: ToRegion>(
        &self,
        items: Vec<Item>,
        request: impl Fn(&[Item]) -> Request,
        attempts: &mut Attempts,
    ) -> Result<Vec<Request::Reply>, Error> {
        let mut replies = Vec::new();
        let mut waiting = items;
        loop {
            let groups = self.group(waiting, attempts).await?;
            let calls = groups
                .iter()
                .map(|(region, items)| self.send(region, request(items), attempts))
                .collect::<Vec<_>>();
            let responses: Vec<_> = stream::iter(calls).buffered(CALLS_MAX).collect().await;
            waiting = Vec::new();
            let mut rejected = None;
            for ((_, items), response) in groups.into_iter().zip(responses) {
                match response {
                    Ok(reply) => replies.push(reply),
                    Err(RegionFailure::TooLarge) => return Err(Error::TooLarge),
                    Err(failure) => {
                        rejected = Some(failure);
                        waiting.extend(items);
                    }
                }
            }
            match rejected {
                None => return Ok(replies),
                Some(failure) => attempts.pause(failure).await?,
            }
        }
    }

    /// Groups items by region, and large groups by size.
    pub(super) async fn group<Item: Located>(
        &self,
        items: Vec<Item>,
        attempts: &mut Attempts,
    ) -> Result<Vec<(Arc<Region>, Vec<Item>)>, Error> {
        let mut groups: Vec<(Arc<Region>, Vec<Item>)> = Vec::new();
        // The last group of each region, with its size.
        let mut open: HashMap<u64, (usize, usize)> = HashMap::new();
        for item in items {
            let region = self.find(item.key(), attempts).await?;
            let bytes = item.size_bytes();
            if let Some((at, size)) = open.get_mut(&region.id)
                && *size + bytes <= REQUEST_BYTES_MAX
                && let Some((_, group)) = groups.get_mut(*at)
            {
                *size += bytes;
                group.push(item);
                continue;
            }
            open.insert(region.id, (groups.len(), bytes));
            groups.push((region, vec![item]));
        }
        Ok(groups)
    }
}

fn failure(error: RegionError) -> RegionFailure {
    if error.raft_entry_too_large.is_some() {
        RegionFailure::TooLarge
    } else if error.undetermined_result.is_some() {
        RegionFailure::Lost(error.message)
    } else {
        RegionFailure::Nothing(error.message)
    }
}
