//! The Lease service.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use decube_engine::{Command, Completion, LeaseId, Mailbox};
use decube_etcd_api::wire::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest,
};
use tonic::Code;

use crate::served::{check_rejected, owned, revision, serve, within};

fn grant(id: i64, ttl: i64) -> LeaseGrantRequest {
    LeaseGrantRequest { id, ttl }
}

#[tokio::test]
async fn revoking_a_lease_deletes_its_keys_in_one_revision() {
    let served = serve();
    let mut lease = served.lease();
    let granted = lease.lease_grant(grant(0, 60)).await.expect("a lease").into_inner();
    assert!(granted.id != 0 && granted.ttl == 60 && revision(granted.header.as_ref()) == 1);
    for key in ["a", "b"] {
        let put = PutRequest { key: owned(key), lease: granted.id, ..Default::default() };
        served.kv().put(put).await.expect("a put with a lease");
    }
    let ask = LeaseTimeToLiveRequest { id: granted.id, keys: true };
    let status = lease.lease_time_to_live(ask).await.expect("an answer").into_inner();
    assert_eq!((status.granted_ttl, status.keys), (60, vec![owned("a"), owned("b")]));
    assert!(status.ttl <= 60 && status.ttl > 0);
    let all = lease.lease_leases(LeaseLeasesRequest {}).await.expect("an answer").into_inner();
    assert_eq!(all.leases.iter().map(|lease| lease.id).collect::<Vec<_>>(), [granted.id]);
    let revoke = LeaseRevokeRequest { id: granted.id };
    let revoked = lease.lease_revoke(revoke).await.expect("a revocation").into_inner();
    assert_eq!(revision(revoked.header.as_ref()), 4);
    assert!(served.get("a").await.kvs.is_empty() && served.get("b").await.kvs.is_empty());
}

#[tokio::test]
async fn invalid_grants_and_revocations_get_etcds_errors() {
    let served = serve();
    let mut lease = served.lease();
    lease.lease_grant(grant(-5, 60)).await.expect("a negative id is allowed");
    let again = lease.lease_grant(grant(-5, 60)).await;
    check_rejected(again, Code::FailedPrecondition, "etcdserver: lease already exists");
    let too_long = lease.lease_grant(grant(-5, 9_000_000_001)).await;
    check_rejected(too_long, Code::OutOfRange, "etcdserver: too large lease TTL");
    let unknown = lease.lease_revoke(LeaseRevokeRequest { id: 9 }).await;
    check_rejected(unknown, Code::NotFound, "etcdserver: requested lease not found");
    let short = lease.lease_grant(grant(0, -3)).await.expect("a short lease").into_inner();
    assert_eq!(short.ttl, 2, "raised to the minimum");
}

#[tokio::test]
async fn status_and_renewal_of_an_unknown_lease_succeed() {
    let served = serve();
    let mut lease = served.lease();
    let ask = LeaseTimeToLiveRequest { id: 9, keys: true };
    let status = lease.lease_time_to_live(ask).await.expect("an answer").into_inner();
    assert_eq!((status.id, status.ttl, status.granted_ttl), (9, -1, 0));
    lease.lease_grant(grant(5, 60)).await.expect("a lease");
    let requests = [9, 5].map(|id| LeaseKeepAliveRequest { id });
    let renewed = lease.lease_keep_alive(tokio_stream::iter(requests)).await;
    let mut renewed = renewed.expect("a stream").into_inner();
    for expected in [(9, 0), (5, 60)] {
        let response = within("a renewal", renewed.message()).await.expect("the stream is open");
        let response = response.expect("one answer for each request");
        assert_eq!((response.id, response.ttl), expected);
        assert_eq!(revision(response.header.as_ref()), 1);
    }
    let end = within("the end", renewed.message()).await.expect("a clean end");
    assert!(end.is_none());
}

#[tokio::test]
async fn leases_are_listed_by_expiry() {
    let served = serve();
    let mut lease = served.lease();
    for (id, ttl) in [(1, 1_000), (2, 10), (3, 100)] {
        lease.lease_grant(grant(id, ttl)).await.expect("a lease");
    }
    let all = lease.lease_leases(LeaseLeasesRequest {}).await.expect("an answer").into_inner();
    assert_eq!(all.leases.iter().map(|lease| lease.id).collect::<Vec<_>>(), [2, 3, 1]);
}

/// Blocks the writer until the receiver is dropped, after one message that says so.
struct Blocks(SyncSender<()>);

impl Mailbox for Blocks {
    fn deliver(&self, _: Vec<Completion>) {
        while self.0.send(()).is_ok() {}
    }
}

/// With a commit for each, the leases of a client with thousands expired while it renewed them.
#[tokio::test]
async fn renewals_on_one_stream_share_commits_and_keep_their_order() {
    let served = serve();
    let mut lease = served.lease();
    for id in 1..=200 {
        lease.lease_grant(grant(id, 600 + id)).await.expect("a lease");
    }
    let (sender, blocked) = sync_channel(0);
    let mailbox: Arc<dyn Mailbox> = Arc::new(Blocks(sender));
    served.engine.submit(Command::LeaseKeepAlive { id: LeaseId(1) }, &mailbox, 0).expect("room");
    blocked.recv().expect("the writer is blocked");
    let unblock = within("several renewals are queued", async {
        while served.engine.status().queue_length < 2 {
            tokio::task::yield_now().await;
        }
        drop(blocked);
    });
    let requests = tokio_stream::iter((1..=200).map(|id| LeaseKeepAliveRequest { id }));
    let (renewed, ()) = tokio::join!(lease.lease_keep_alive(requests), unblock);
    let mut renewed = renewed.expect("a stream").into_inner();
    for id in 1..=200 {
        let response = within("a renewal", renewed.message()).await.expect("the stream is open");
        assert_eq!(response.map(|response| (response.id, response.ttl)), Some((id, 600 + id)));
    }
}
