//! The Lock service.

use decube_etcd_api::wire::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use decube_etcd_api::wire::v3lockpb::lock_client::LockClient;
use decube_etcd_api::wire::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use tokio::task::JoinHandle;
use tonic::{Code, Response, Status};

use crate::served::{Served, check_rejected, owned, revision, serve, within};

type Locked = Result<Response<LockResponse>, Status>;

pub(crate) async fn serve_leases(ids: impl IntoIterator<Item = i64>) -> Served {
    let served = serve();
    for id in ids {
        let grant = LeaseGrantRequest { id, ttl: 600 };
        served.lease().lease_grant(grant).await.expect("a lease");
    }
    served
}

/// Starts a call that waits, and returns when its key exists.
pub(crate) async fn waiting<T: Send + 'static>(
    served: &Served,
    key: &str,
    call: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let call = tokio::spawn(call);
    within("the key of a waiting client", async { while served.get(key).await.kvs.is_empty() {} })
        .await;
    call
}

fn lock(served: &Served, lease: i64) -> impl Future<Output = Locked> + Send + 'static {
    let mut client = LockClient::new(served.channel.clone());
    async move { client.lock(LockRequest { name: owned("m"), lease }).await }
}

async fn unlock(served: &Served, key: &str) {
    let request = UnlockRequest { key: owned(key) };
    LockClient::new(served.channel.clone()).unlock(request).await.expect("an unlock");
}

fn key(locked: Locked) -> bytes::Bytes {
    locked.expect("the lock").into_inner().key
}

#[tokio::test]
async fn clients_get_the_lock_in_the_order_of_their_calls() {
    let served = serve_leases([10, -2, 3]).await;
    assert_eq!(key(lock(&served, 10).await), owned("m/a"));
    let again = lock(&served, 10).await.expect("it is the owner").into_inner();
    assert_eq!(revision(again.header.as_ref()), 2, "a second call writes nothing");
    let second = waiting(&served, "m/-2", lock(&served, -2)).await;
    let third = waiting(&served, "m/3", lock(&served, 3)).await;
    unlock(&served, "m/a").await;
    assert_eq!(key(within("the lock", second).await.expect("a call")), owned("m/-2"));
    assert!(!third.is_finished());
    served.lease().lease_revoke(LeaseRevokeRequest { id: -2 }).await.expect("a revocation");
    assert_eq!(key(within("the lock", third).await.expect("a call")), owned("m/3"));
}

#[tokio::test]
async fn a_client_that_gives_up_no_longer_delays_others() {
    let served = serve_leases([1, 2, 3]).await;
    lock(&served, 1).await.expect("the lock");
    let second = waiting(&served, "m/2", lock(&served, 2)).await;
    let third = waiting(&served, "m/3", lock(&served, 3)).await;
    second.abort();
    within("the end of the key", async { while !served.get("m/2").await.kvs.is_empty() {} }).await;
    unlock(&served, "m/1").await;
    assert_eq!(key(within("the lock", third).await.expect("a call")), owned("m/3"));
}

#[tokio::test]
async fn a_lease_that_ended_during_the_wait_is_an_error() {
    let served = serve_leases([1, 2]).await;
    lock(&served, 1).await.expect("the lock");
    let second = waiting(&served, "m/2", lock(&served, 2)).await;
    served.lease().lease_revoke(LeaseRevokeRequest { id: 2 }).await.expect("a revocation");
    unlock(&served, "m/1").await;
    let rejected = within("an answer", second).await.expect("a call");
    check_rejected(rejected, Code::Unknown, "mutex: session is expired");
    let unknown = lock(&served, 2).await;
    check_rejected(unknown, Code::Unknown, "etcdserver: requested lease not found");
}

#[tokio::test]
async fn a_stopping_server_ends_waiting_calls() {
    let served = serve_leases([1, 2]).await;
    lock(&served, 1).await.expect("the lock");
    let second = waiting(&served, "m/2", lock(&served, 2)).await;
    let Served { server, engine, .. } = served;
    let stopped =
        tokio::task::spawn_blocking(move || server.stop(std::time::Duration::from_secs(20)));
    let rejected = within("an answer", second).await.expect("a call");
    check_rejected(rejected, Code::Unavailable, "etcdserver: server stopped");
    assert!(stopped.await.expect("the server stops"), "all calls were answered");
    drop(engine);
}
