//! etcd's users and roles.

use decube_etcd_api::wire::authpb::permission::Type;
use decube_etcd_api::wire::authpb::{Permission, UserAddOptions};
use decube_etcd_api::wire::etcdserverpb::auth_client::AuthClient;
use decube_etcd_api::wire::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest, AuthenticateRequest, LeaseGrantRequest,
    PutRequest, RangeRequest, WatchCreateRequest,
};
use decube_etcd_api::wire::v3electionpb::LeaderRequest;
use decube_etcd_api::wire::v3electionpb::election_client::ElectionClient;
use decube_etcd_api::wire::v3lockpb::lock_client::LockClient;
use decube_etcd_api::wire::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use tokio::task::JoinHandle;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::secrets::{SECRET_KEYS, check_unwritten};
use crate::served::{Served, check_rejected, owned, serve_with, within};
use crate::watch::Watching;

fn auth(served: &Served) -> AuthClient<Channel> {
    AuthClient::new(served.channel.clone())
}

/// A server with the users root, and ada who may use all keys; authentication is off.
async fn serve_users() -> Served {
    let served = serve_with(|options| options.bcrypt_cost = 4);
    let mut auth = auth(&served);
    let all =
        Permission { perm_type: Type::Readwrite.into(), key: owned("\0"), range_end: owned("\0") };
    for (name, role) in [("root", "root"), ("ada", "all")] {
        let user = AuthUserAddRequest {
            name: name.to_owned(),
            password: "secret".to_owned(),
            options: Some(UserAddOptions::default()),
            ..Default::default()
        };
        auth.user_add(user).await.expect("a user");
        auth.role_add(AuthRoleAddRequest { name: role.to_owned() }).await.expect("a role");
        let grant = AuthUserGrantRoleRequest { user: name.to_owned(), role: role.to_owned() };
        auth.user_grant_role(grant).await.expect("a granted role");
    }
    let grant = AuthRoleGrantPermissionRequest { name: "all".to_owned(), perm: Some(all) };
    auth.role_grant_permission(grant).await.expect("a permission");
    served
}

async fn enable(served: &Served) {
    auth(served).auth_enable(AuthEnableRequest {}).await.expect("authentication is on");
}

/// A token of this user.
async fn login(served: &Served, name: &str) -> String {
    let login = AuthenticateRequest { name: name.to_owned(), password: "secret".to_owned() };
    auth(served).authenticate(login).await.expect("a token").into_inner().token
}

/// A request with a token.
fn by<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().expect("a header"));
    request
}

/// Waits until a key exists, or does not.
async fn wait_for(served: &Served, root: &str, key: &str, exists: bool) {
    let read = RangeRequest { key: owned(key), ..Default::default() };
    within("a change of the key", async {
        while (served.kv().range(by(root, read.clone())).await.expect("root").into_inner().count
            > 0)
            != exists
        {}
    })
    .await;
}

/// Starts a call of ada for the lock `m`.
fn lock(
    served: &Served,
    ada: &str,
    lease: i64,
) -> JoinHandle<Result<Response<LockResponse>, Status>> {
    let mut client = LockClient::new(served.channel.clone());
    let request = by(ada, LockRequest { name: owned("m"), lease });
    tokio::spawn(async move { client.lock(request).await })
}

#[tokio::test]
async fn the_secrets_of_servers_do_not_replace_a_user() {
    for key in SECRET_KEYS {
        let served = serve_users().await;
        enable(&served).await;
        served.put_directly(key, "known");
        let mut read = Request::new(RangeRequest { key: owned("a"), ..Default::default() });
        let secret = MetadataValue::from_static("known");
        read.metadata_mut().insert("decube-server-secret", secret);
        let rejected = served.kv().range(read).await;
        check_rejected(rejected, Code::InvalidArgument, "etcdserver: user name is empty");
    }
}

#[tokio::test]
async fn no_user_writes_the_secrets_of_servers() {
    let served = serve_users().await;
    enable(&served).await;
    for key in SECRET_KEYS {
        for name in ["ada", "root"] {
            let put = PutRequest { key: owned(key), ..Default::default() };
            check_unwritten(served.kv().put(by(&login(&served, name).await, put)).await);
        }
    }
}

#[tokio::test]
async fn waiting_calls_outlast_changes_of_users_and_leave_no_key() {
    let served = serve_users().await;
    for id in [1, 2, 3] {
        let grant = LeaseGrantRequest { id, ttl: 600 };
        served.lease().lease_grant(grant).await.expect("a lease");
    }
    enable(&served).await;
    let (root, ada) = (login(&served, "root").await, login(&served, "ada").await);
    lock(&served, &ada, 1).await.expect("a call").expect("the lock");
    let second = lock(&served, &ada, 2);
    wait_for(&served, &root, "m/2", true).await;
    let third = lock(&served, &ada, 3);
    wait_for(&served, &root, "m/3", true).await;
    let role = AuthRoleAddRequest { name: "new".to_owned() };
    auth(&served).role_add(by(&root, role)).await.expect("a role");
    let unlock = by(&ada, UnlockRequest { key: owned("m/1") });
    LockClient::new(served.channel.clone()).unlock(unlock).await.expect("an unlock");
    let locked = within("the lock", second).await.expect("a call").expect("the lock");
    assert_eq!(locked.into_inner().key, owned("m/2"));

    let revoke = AuthUserRevokeRoleRequest { name: "ada".to_owned(), role: "all".to_owned() };
    auth(&served).user_revoke_role(by(&root, revoke)).await.expect("a revoked role");
    third.abort();
    wait_for(&served, &root, "m/3", false).await;
}

/// It would read on, whatever the roles permit.
#[tokio::test]
async fn a_watch_without_a_user_ends_when_users_are_required() {
    let served = serve_users().await;
    let mut watching = Watching::open(&served).await;
    watching.create(WatchCreateRequest { key: owned("a"), ..Default::default() }).await;
    served.put("a", "1").await;
    assert_eq!(watching.next().await.events.len(), 1);
    enable(&served).await;
    let put = PutRequest { key: owned("a"), ..Default::default() };
    served.kv().put(by(&login(&served, "ada").await, put)).await.expect("a put");
    let ended = within("the end", watching.responses.message()).await.expect_err("no event");
    assert_eq!(ended.code(), Code::Unavailable, "clients watch again: {ended}");

    let mut watching = Watching::open(&served).await;
    let rejected = watching.create(WatchCreateRequest { key: owned("a"), ..Default::default() });
    assert!(rejected.await.cancel_reason.ends_with("etcdserver: user name is empty"));
}

#[tokio::test]
async fn an_observer_without_a_user_ends_when_users_are_required() {
    let served = serve_users().await;
    served.put("e/1", "a").await;
    let mut election = ElectionClient::new(served.channel.clone());
    let request = LeaderRequest { name: owned("e") };
    let mut leaders = election.observe(request).await.expect("a stream").into_inner();
    within("a leader", leaders.message()).await.expect("an answer").expect("a leader");
    enable(&served).await;
    let put = PutRequest { key: owned("e/1"), ..Default::default() };
    served.kv().put(by(&login(&served, "ada").await, put)).await.expect("a put");
    let end = within("the end", leaders.message()).await.expect("no error");
    assert!(end.is_none(), "{end:?}");
}
