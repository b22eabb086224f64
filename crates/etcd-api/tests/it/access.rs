//! Keys of stored objects while access control is on.

use decube_etcd_api::tls::ClientAuth;
use decube_etcd_api::wire::etcdserverpb::request_op::Request;
use decube_etcd_api::wire::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::ca::{LOCALHOST, TestCa, trusting};
use crate::served::{Served, owned, serve, serve_with};
use crate::standby::pair;
use crate::tls::Connector;
use crate::watch::Watching;

const SECRET_KEY: &str = "/decube/access/server-secret";
const SECRET: &str = "known to all servers of the store";
const PODS: (&str, &str) = ("/decube/pods/", "/decube/pods0");

/// A read of the keys from `key` to `end`.
fn read(key: &str, end: &str) -> RangeRequest {
    RangeRequest { key: owned(key), range_end: owned(end), ..RangeRequest::default() }
}

fn put(key: &str, lease: i64) -> PutRequest {
    PutRequest { key: owned(key), lease, ..PutRequest::default() }
}

/// A transaction with one operation, inside another transaction.
fn nested(operation: Request) -> TxnRequest {
    let txn = |request| TxnRequest {
        failure: vec![RequestOp { request: Some(request) }],
        ..TxnRequest::default()
    };
    txn(Request::RequestTxn(txn(operation)))
}

#[track_caller]
fn check_protected<T>(response: Result<T, Status>) {
    let status = response.err().expect("a refusal");
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    assert!(status.message().starts_with("etcdserver: permission denied: access control is on"));
}

#[tokio::test]
async fn no_request_reaches_the_keys_of_objects() {
    let served = serve();
    let mut lease = served.lease();
    for id in [7, 8] {
        let grant = LeaseGrantRequest { id, ttl: 600 };
        lease.lease_grant(grant).await.expect("a lease");
    }
    let mut kv = served.kv();
    kv.put(put("/decube/pods/a", 7)).await.expect("access control is off");
    kv.put(put("/other/a", 8)).await.expect("a put");
    served.put_directly(SECRET_KEY, SECRET);

    for (key, end) in [PODS, (SECRET_KEY, ""), ("\0", "\0"), ("/a", "/z"), ("/decube/z", "\0")] {
        check_protected(kv.range(read(key, end)).await);
        check_protected(kv.range_stream(read(key, end)).await);
        let (key, range_end) = (owned(key), owned(end));
        let delete = DeleteRangeRequest { key, range_end, prev_kv: true };
        check_protected(kv.delete_range(delete.clone()).await);
        check_protected(kv.txn(nested(Request::RequestDeleteRange(delete.clone()))).await);
        let compare =
            Compare { key: delete.key, range_end: delete.range_end, ..Compare::default() };
        let txn = TxnRequest { compare: vec![compare], ..TxnRequest::default() };
        check_protected(kv.txn(txn).await);
    }
    check_protected(kv.range(RangeRequest { revision: 2, ..read(PODS.0, PODS.1) }).await);
    check_protected(kv.put(put("/decube/pods/b", 0)).await);
    check_protected(kv.txn(nested(Request::RequestPut(put("/decube/pods/b", 0)))).await);
    check_protected(kv.txn(nested(Request::RequestRange(read(PODS.0, PODS.1)))).await);

    check_protected(lease.lease_revoke(LeaseRevokeRequest { id: 7 }).await);
    check_protected(lease.lease_time_to_live(LeaseTimeToLiveRequest { id: 7, keys: true }).await);
    let renewal = |id| tokio_stream::iter([LeaseKeepAliveRequest { id }]);
    let renewed = lease.lease_keep_alive(renewal(7)).await;
    check_protected(match renewed {
        Ok(responses) => responses.into_inner().message().await,
        Err(status) => Err(status),
    });

    // Other keys and leases stay as they are.
    assert_eq!(served.get("/other/a").await.count, 1);
    kv.range(read("/decube0", "/z")).await.expect("other keys");
    lease.lease_keep_alive(renewal(8)).await.expect("a renewal");
    lease.lease_revoke(LeaseRevokeRequest { id: 8 }).await.expect("another lease");
    assert_eq!(served.get("/other/a").await.count, 0);
}

/// Every user of the machine could run commands as the user of an executor.
#[tokio::test]
async fn nobody_writes_jobs_on_this_port_without_access_control() {
    let served = serve();
    let mut kv = served.kv();
    for key in ["/decube/jobs/a", "/decube/runs/1", "/decube/schedules/a"] {
        for rejected in [
            kv.put(put(key, 0)).await.map(drop),
            kv.txn(nested(Request::RequestPut(put(key, 0)))).await.map(drop),
        ] {
            let status = rejected.expect_err("a refusal");
            assert_eq!(status.code(), Code::PermissionDenied, "{status}");
        }
        kv.range(read(key, "")).await.expect("a read");
    }
    kv.put(put("/decube/pods/a", 0)).await.expect("a pod");
}

#[tokio::test]
async fn watchers_of_protected_keys_end_when_access_control_is_turned_on() {
    let served = serve();
    let mut watching = Watching::open(&served).await;
    let watch = |(key, end): (&str, &str)| WatchCreateRequest {
        key: owned(key),
        range_end: owned(end),
        ..WatchCreateRequest::default()
    };
    let pods = watching.create(watch(PODS)).await;
    let other = watching.create(watch(("/other/", "/other0"))).await;
    assert_eq!((pods.watch_id, other.watch_id), (0, 1));
    served.put("/decube/pods/a", "1").await;
    assert_eq!(watching.next().await.events.len(), 1);

    served.put_directly(SECRET_KEY, SECRET);
    let ended = watching.next().await;
    assert_eq!((ended.watch_id, ended.canceled), (0, true));
    let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    assert!(ended.cancel_reason.starts_with(reason), "{}", ended.cancel_reason);
    let rejected = watching.create(watch(("/", "0"))).await;
    assert_eq!((rejected.canceled, rejected.cancel_reason), (true, ended.cancel_reason));

    served.put("/other/a", "1").await;
    assert_eq!(watching.next().await.watch_id, 1);
}

/// A server that requests client certificates, while access control is on.
fn protected(ca: &TestCa) -> Served {
    let files = trusting(ca.issue("server", &LOCALHOST), &ca.ca_file());
    let files = decube_etcd_api::tls::TlsFiles { client_auth: ClientAuth::Request, ..files };
    let mut served = serve_with(|options| options.tls = Some(files));
    let address = served.server.local_address();
    served.channel = Connector::of_group(ca, address, "system:masters").channel();
    served.put_directly(SECRET_KEY, SECRET);
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn administrators_with_a_certificate_use_all_keys() {
    let ca = TestCa::new("ours");
    let mut served = protected(&ca);
    served.put("/decube/pods/a", "1").await;
    let mut watching = Watching::open(&served).await;
    let key = owned("/decube/pods/a");
    watching.create(WatchCreateRequest { key, ..WatchCreateRequest::default() }).await;
    served.put("/decube/pods/a", "2").await;
    assert_eq!(watching.next().await.events.len(), 1);

    let address = served.server.local_address();
    served.channel = Connector::of_group(&ca, address, "developers").channel();
    check_protected(served.kv().range(read(PODS.0, PODS.1)).await);
    served.put("/other/a", "1").await;
}

#[tokio::test]
async fn the_primary_decides_about_clients_of_a_standby() {
    let (primary, standby) = pair().await;
    primary.put("/decube/pods/a", "1").await;
    assert_eq!(standby.get("/decube/pods/a").await.count, 1, "access control is off");
    primary.put_directly(SECRET_KEY, SECRET);
    // The standby's own data says that access control is off.
    check_protected(standby.kv().range(read(PODS.0, PODS.1)).await);
    check_protected(standby.kv().put(put("/decube/pods/b", 0)).await);
    standby.put("/other/a", "1").await;

    let mut with_secret = tonic::Request::new(put("/decube/pods/b", 0));
    let secret = MetadataValue::from_static("known to all servers of the store");
    with_secret.metadata_mut().insert("decube-server-secret", secret);
    primary.kv().put(with_secret).await.expect("another server of the store");
    let mut wrong = tonic::Request::new(put("/decube/pods/b", 0));
    wrong.metadata_mut().insert("decube-server-secret", MetadataValue::from_static("known"));
    check_protected(primary.kv().put(wrong).await);
}
