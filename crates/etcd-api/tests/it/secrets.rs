//! The keys with the secrets by which servers know each other. A client that could write them would
//! be a server.

use std::sync::atomic::{AtomicBool, Ordering};

use decube_engine::{Command, KeyRange, RangeRequest};
use decube_etcd_api::wire::etcdserverpb::request_op::Request;
use decube_etcd_api::wire::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, PutRequest, RequestOp, TxnRequest,
};
use decube_etcd_api::wire::v3electionpb::election_client::ElectionClient;
use decube_etcd_api::wire::v3electionpb::{LeaderKey, ProclaimRequest};
use tonic::{Code, Status};

use crate::served::{Served, owned, serve};
use crate::standby::pair;

pub(crate) const SECRET_KEYS: [&str; 3] = [
    "/decube/access/server-secret",
    "/decube/kubernetes/server-secret",
    "/decube/jobs-server-secret",
];

#[track_caller]
pub(crate) fn check_unwritten<T>(response: Result<T, Status>) {
    let status = response.err().expect("a refusal");
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    assert!(status.message().ends_with("only DeCube itself writes the secrets of its servers"));
}

fn exists(served: &Served, key: &str) -> bool {
    let range = KeyRange { key: owned(key), ..KeyRange::default() };
    let read = RangeRequest { range, ..RangeRequest::default() };
    served.engine.range(&read).expect("a read").count > 0
}

/// A client wrote a value that it knew, and showed it: so it could write jobs, and read the secrets
/// of the Kubernetes API.
#[tokio::test]
async fn no_client_writes_the_secrets_of_servers() {
    let (primary, standby) = pair().await;
    let grant = LeaseGrantRequest { id: 7, ttl: 600 };
    primary.lease().lease_grant(grant).await.expect("a lease");
    for (served, key) in SECRET_KEYS.iter().flat_map(|key| [(&primary, key), (&standby, key)]) {
        let put = PutRequest { key: owned(key), value: owned("known"), ..Default::default() };
        check_unwritten(served.kv().put(put.clone()).await);
        check_unwritten(served.kv().put(PutRequest { lease: 7, ..put.clone() }).await);
        let operation = |request| vec![RequestOp { request: Some(request) }];
        let inner =
            TxnRequest { failure: operation(Request::RequestPut(put)), ..Default::default() };
        let txn =
            TxnRequest { success: operation(Request::RequestTxn(inner)), ..Default::default() };
        check_unwritten(served.kv().txn(txn).await);
        let leader = LeaderKey { key: owned(key), ..Default::default() };
        let proclaim = ProclaimRequest { leader: Some(leader), value: owned("known") };
        let rejected = ElectionClient::new(served.channel.clone()).proclaim(proclaim).await;
        assert!(rejected.expect_err("a refusal").message().contains("permission denied"));
        assert!(!exists(&primary, key));
    }
}

/// Its check saw a store without protection, but it was executed after the protection began.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_meets_the_begin_of_the_protection_is_rejected() {
    let served = serve();
    let ends = AtomicBool::new(false);
    let deleting = async {
        while !ends.load(Ordering::Relaxed) {
            let delete = DeleteRangeRequest {
                key: owned("/decube/"),
                range_end: owned("/decube0"),
                ..Default::default()
            };
            // Rejected while the key exists.
            let _ = served.kv().delete_range(delete).await;
        }
    };
    let protecting = async {
        for _ in 0..2000 {
            let range = KeyRange { key: owned(SECRET_KEYS[0]), ..KeyRange::default() };
            let end = decube_engine::DeleteRangeRequest { range, prev_kv: false };
            served.engine.execute(Command::DeleteRange(end)).expect("a delete");
            tokio::task::yield_now().await;
            served.put_directly(SECRET_KEYS[0], "secret");
            tokio::task::yield_now().await;
            assert!(exists(&served, SECRET_KEYS[0]), "a client ended the protection");
        }
        ends.store(true, Ordering::Relaxed);
    };
    tokio::join!(deleting, protecting);
}
