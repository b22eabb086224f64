//! The Election service.

use decube_etcd_api::wire::v3electionpb::election_client::ElectionClient;
use decube_etcd_api::wire::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest,
};
use tonic::transport::Channel;
use tonic::{Code, Response, Status, Streaming};

use crate::locks::{serve_leases, waiting};
use crate::served::{Served, check_rejected, owned, revision, within};

fn client(served: &Served) -> ElectionClient<Channel> {
    ElectionClient::new(served.channel.clone())
}

fn campaign(
    served: &Served,
    lease: i64,
    value: &str,
) -> impl Future<Output = Result<Response<CampaignResponse>, Status>> + Send + 'static {
    let (mut client, value) = (client(served), owned(value));
    async move { client.campaign(CampaignRequest { name: owned("e"), lease, value }).await }
}

fn of_election() -> LeaderRequest {
    LeaderRequest { name: owned("e") }
}

/// The leader's key and value, and the revision of the response.
fn shown(response: &LeaderResponse) -> (String, i64) {
    let leader = response.kv.as_ref().expect("a leader");
    let [key, value] = [leader.key(), leader.value()].map(String::from_utf8_lossy);
    (format!("{key}={value}"), revision(response.header.as_ref()))
}

async fn observed(leaders: &mut Streaming<LeaderResponse>) -> (String, i64) {
    let next = within("a leader", leaders.message()).await.expect("the stream is open");
    shown(&next.expect("a leader"))
}

#[tokio::test]
async fn leaders_follow_each_other_and_are_observed() {
    let served = serve_leases([1, 2]).await;
    let mut election = client(&served);
    let mut leaders = election.observe(of_election()).await.expect("a stream").into_inner();
    let first = campaign(&served, 1, "a").await.expect("it leads").into_inner().leader;
    let expected = LeaderKey { name: owned("e"), key: owned("e/1"), rev: 2, lease: 1 };
    assert_eq!(first, Some(expected));
    assert_eq!(observed(&mut leaders).await, ("e/1=a".to_owned(), 2));

    let second = waiting(&served, "e/2", campaign(&served, 2, "b")).await;
    let proclaim = ProclaimRequest { leader: first.clone(), value: owned("c") };
    election.proclaim(proclaim.clone()).await.expect("it leads");
    assert_eq!(observed(&mut leaders).await, ("e/1=c".to_owned(), 4));
    let now = election.leader(of_election()).await.expect("a leader").into_inner();
    assert_eq!(shown(&now), ("e/1=c".to_owned(), 4));

    election.resign(ResignRequest { leader: first.clone() }).await.expect("an answer");
    let won = within("the second leader", second).await.expect("a call").expect("it leads");
    assert_eq!(won.into_inner().leader.expect("a key").rev, 3);
    assert_eq!(observed(&mut leaders).await, ("e/2=b".to_owned(), 5));
    let late = election.proclaim(proclaim).await;
    check_rejected(late, Code::Unknown, "election: not leader");
    let again = election.resign(ResignRequest { leader: first }).await.expect("no error");
    assert_eq!(revision(again.into_inner().header.as_ref()), 5, "nothing to delete");
}

#[tokio::test]
async fn a_second_campaign_of_a_client_changes_its_value() {
    let served = serve_leases([1]).await;
    for (value, version) in [("a", 1), ("a", 1), ("b", 2)] {
        campaign(&served, 1, value).await.expect("it leads");
        let key = served.get("e/1").await.kvs.pop().expect("the key");
        assert_eq!((key.value(), key.version()), (value.as_bytes(), version));
    }
}

#[tokio::test]
async fn requests_without_a_leader_get_etcds_errors() {
    let served = serve_leases([]).await;
    let mut election = client(&served);
    let none = election.leader(of_election()).await;
    check_rejected(none, Code::Unknown, "election: no leader");
    let missing = "\"leader\" field must be provided";
    check_rejected(election.resign(ResignRequest::default()).await, Code::Unknown, missing);
    check_rejected(election.proclaim(ProclaimRequest::default()).await, Code::Unknown, missing);
}
