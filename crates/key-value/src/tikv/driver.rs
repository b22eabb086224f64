//! The client of the placement driver.
//!
//! Only the leader of its members responds. It is found on the first call, and again after a failed
//! one. All members are asked at once, so that a silent one delays nothing.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use parking_lot::Mutex;
use prost::Message;
use tonic::Status;
use tonic::transport::Channel;

use super::attempts::Attempts;
use super::channels::{self, Channels};
use super::wire::metapb::Peer;
use super::wire::pdpb;
use crate::{Error, Timestamp};

/// Time limit of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of a removed store.
const REMOVED: i32 = 2;

/// The service that a placement driver takes for the garbage collector. Its safe point never expires.
const COLLECTOR: &str = "gc_worker";

pub(super) struct Driver {
    endpoints: Vec<String>,
    channels: Arc<Channels>,
    leader: Mutex<Option<Leader>>,
}

/// The member that responds.
#[derive(Clone)]
pub(super) struct Leader {
    pub(super) channel: Channel,
    pub(super) cluster_id: u64,
}

impl Leader {
    pub(super) fn header(&self) -> pdpb::RequestHeader {
        pdpb::RequestHeader { cluster_id: self.cluster_id }
    }
}

impl Driver {
    pub(super) fn new(endpoints: Vec<String>, channels: Arc<Channels>) -> Self {
        Self { endpoints, channels, leader: Mutex::default() }
    }

    /// The region of an encoded key, and its leader.
    pub(super) async fn region(
        &self,
        key: &[u8],
        attempts: &mut Attempts,
    ) -> Result<(super::wire::metapb::Region, Peer), Error> {
        loop {
            let request = |leader: &Leader| pdpb::GetRegionRequest {
                header: Some(leader.header()),
                region_key: key.to_vec().into(),
            };
            let found: pdpb::GetRegionResponse =
                self.call("/pdpb.PD/GetRegion", request, attempts).await?;
            check(found.header.as_ref())?;
            match (found.region, found.leader) {
                (Some(region), Some(leader)) if leader.id != 0 => return Ok((region, leader)),
                _ => attempts.pause("a region has no leader").await?,
            }
        }
    }

    /// The address of a store.
    pub(super) async fn store(&self, id: u64, attempts: &mut Attempts) -> Result<String, Error> {
        let request =
            |leader: &Leader| pdpb::GetStoreRequest { header: Some(leader.header()), store_id: id };
        let found: pdpb::GetStoreResponse =
            self.call("/pdpb.PD/GetStore", request, attempts).await?;
        check(found.header.as_ref())?;
        let store = found.store.filter(|store| store.state != REMOVED);
        let store = store.ok_or_else(|| Error::Unavailable {
            reason: format!("store {id} was removed from the cluster").into(),
        })?;
        Ok(store.address)
    }

    /// Announces the next safe point. Returns the oldest timestamp that any service still needs.
    pub(super) async fn announce_safe_point(
        &self,
        requested: Timestamp,
        attempts: &mut Attempts,
    ) -> Result<Timestamp, Error> {
        let request = |leader: &Leader| pdpb::ServiceSafePointRequest {
            header: Some(leader.header()),
            service_id: COLLECTOR.into(),
            ttl_s: i64::MAX,
            safe_point: requested.0,
        };
        let reply: pdpb::ServiceSafePointResponse =
            self.call("/pdpb.PD/UpdateServiceGCSafePoint", request, attempts).await?;
        check(reply.header.as_ref())?;
        Ok(Timestamp(reply.min_safe_point))
    }

    /// Lets the stores remove old versions. No lock may be as old as the safe point.
    pub(super) async fn advance_safe_point(
        &self,
        safe_point: Timestamp,
        attempts: &mut Attempts,
    ) -> Result<(), Error> {
        let request = |leader: &Leader| pdpb::SafePointRequest {
            header: Some(leader.header()),
            safe_point: safe_point.0,
        };
        let reply: pdpb::SafePointResponse =
            self.call("/pdpb.PD/UpdateGCSafePoint", request, attempts).await?;
        check(reply.header.as_ref())
    }

    /// Calls the leader until it responds.
    async fn call<Request: Message + 'static, Reply: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl Fn(&Leader) -> Request,
        attempts: &mut Attempts,
    ) -> Result<Reply, Error> {
        loop {
            let response = match self.leader().await {
                Ok(leader) => {
                    let limit = CALL_TIMEOUT.min(attempts.left());
                    channels::call(leader.channel.clone(), path, request(&leader), limit).await
                }
                Err(error) => Err(error),
            };
            match response {
                Ok(reply) => return Ok(reply),
                Err(status) => {
                    self.forget_leader();
                    attempts.pause(describe(&status)).await?;
                }
            }
        }
    }

    /// Returns the leader, or finds it.
    pub(super) async fn leader(&self) -> Result<Leader, Status> {
        if let Some(leader) = self.leader.lock().clone() {
            return Ok(leader);
        }
        if self.endpoints.is_empty() {
            return Err(Status::unavailable("no placement driver is configured"));
        }
        let questions = self.endpoints.iter().map(|endpoint| Box::pin(self.ask(endpoint)));
        let (leader, _slower) = select_ok(questions.collect::<Vec<_>>()).await?;
        *self.leader.lock() = Some(leader.clone());
        Ok(leader)
    }

    /// Asks one member for the leader.
    async fn ask(&self, endpoint: &str) -> Result<Leader, Status> {
        let to = |address| {
            self.channels.to(address).map_err(|error| Status::unavailable(error.to_string()))
        };
        let request = pdpb::GetMembersRequest::default();
        let path = "/pdpb.PD/GetMembers";
        let members: pdpb::GetMembersResponse =
            channels::call(to(endpoint)?, path, request, CALL_TIMEOUT).await?;
        let url = members.leader.and_then(|leader| leader.client_urls.into_iter().next());
        let url = url.ok_or_else(|| Status::unavailable("the placement driver has no leader"))?;
        let cluster_id = members.header.map_or(0, |header| header.cluster_id);
        Ok(Leader { channel: to(&url)?, cluster_id })
    }

    pub(super) fn forget_leader(&self) {
        *self.leader.lock() = None;
    }
}

fn check(header: Option<&pdpb::ResponseHeader>) -> Result<(), Error> {
    match header.and_then(|header| header.error.as_ref()).filter(|error| error.r#type != 0) {
        Some(error) => Err(Error::Unavailable {
            reason: format!("the placement driver refuses: {}", error.message).into(),
        }),
        None => Ok(()),
    }
}

/// A failed call in one line.
pub(super) fn describe(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}
