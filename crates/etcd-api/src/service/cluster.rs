//! The Cluster service. The store has one member, so a change that needs another one is rejected as
//! etcd rejects it when that member is missing.

use decube_engine::Revision;
use tonic::Status;

use crate::members::{Learner, checked_urls};
use crate::status;
use crate::store::Store;
use crate::wire::etcdserverpb as pb;

/// Lists the only member, and a learner if one was added. Clients that synchronise their endpoints
/// replace them with the client URLs, so these must be reachable.
pub(crate) fn member_list(store: &Store) -> pb::MemberListResponse {
    pb::MemberListResponse { header: header(store), members: members(store) }
}

/// Adds a learner. etcd also adds a voting member, and then waits for it with every write: here it
/// can never start, so it is rejected.
pub(crate) fn member_add(
    store: &Store,
    request: &pb::MemberAddRequest,
) -> Result<pb::MemberAddResponse, Status> {
    let peer_urls = checked_urls(&request.peer_ur_ls).ok_or_else(status::bad_member_urls)?;
    check_free(store, &peer_urls, None)?;
    if !request.is_learner {
        return Err(status::not_enough_started_members());
    }
    let learner = Learner::new(peer_urls);
    let added: Result<(), Status> = store.members.change(|changes| {
        if changes.learner.is_some() {
            return Err(status::too_many_learners());
        }
        changes.learner = Some(learner.clone());
        Ok(())
    });
    added?;
    let member = Some(listed(learner));
    Ok(pb::MemberAddResponse { header: header(store), member, members: members(store) })
}

/// Removes a learner.
pub(crate) fn member_remove(
    store: &Store,
    request: pb::MemberRemoveRequest,
) -> Result<pb::MemberRemoveResponse, Status> {
    if request.id == store.header_ids().member_id {
        return Err(status::not_enough_started_members());
    }
    let removed =
        store.members.change(|changes| changes.learner.take_if(|learner| learner.id == request.id));
    removed.ok_or_else(status::member_not_found)?;
    Ok(pb::MemberRemoveResponse { header: header(store), members: members(store) })
}

/// Changes the peer URLs in the list; nothing connects to them.
pub(crate) fn member_update(
    store: &Store,
    request: &pb::MemberUpdateRequest,
) -> Result<pb::MemberUpdateResponse, Status> {
    let peer_urls = checked_urls(&request.peer_ur_ls).ok_or_else(status::bad_member_urls)?;
    check_free(store, &peer_urls, Some(request.id))?;
    let own_id = store.header_ids().member_id;
    let updated: Result<(), Status> = store.members.change(|changes| {
        if request.id == own_id {
            changes.peer_urls = Some(peer_urls);
            return Ok(());
        }
        let learner = changes.learner.as_mut().filter(|learner| learner.id == request.id);
        learner.ok_or_else(status::member_not_found)?.peer_urls = peer_urls;
        Ok(())
    });
    updated?;
    Ok(pb::MemberUpdateResponse { header: header(store), members: members(store) })
}

/// Always fails: no learner has started.
pub(crate) fn member_promote(
    store: &Store,
    request: pb::MemberPromoteRequest,
) -> Result<pb::MemberPromoteResponse, Status> {
    if request.id == store.header_ids().member_id {
        return Err(status::not_a_learner());
    }
    let learner = store.members.changes().learner;
    Err(match learner.filter(|learner| learner.id == request.id) {
        Some(_) => status::learner_not_ready(),
        None => status::member_not_found(),
    })
}

/// As in etcd, the header has no revision.
fn header(store: &Store) -> Option<pb::ResponseHeader> {
    store.header(Revision(0))
}

fn members(store: &Store) -> Vec<pb::Member> {
    let changes = store.members.changes();
    let configured = || store.options.advertise_peer_urls.clone();
    let member = pb::Member {
        id: store.header_ids().member_id,
        name: store.options.member_name.clone(),
        peer_ur_ls: changes.peer_urls.unwrap_or_else(configured),
        client_ur_ls: store.options.advertise_client_urls.clone(),
        is_learner: false,
    };
    let mut members = vec![member];
    members.extend(changes.learner.map(listed));
    members.sort_by_key(|member| member.id);
    members
}

fn listed(Learner { id, peer_urls }: Learner) -> pb::Member {
    pb::Member { id, peer_ur_ls: peer_urls, is_learner: true, ..pb::Member::default() }
}

/// Rejects the peer URLs of another member.
fn check_free(store: &Store, peer_urls: &[String], changed: Option<u64>) -> Result<(), Status> {
    let others = members(store).into_iter().filter(|member| Some(member.id) != changed);
    if others.flat_map(|member| member.peer_ur_ls).any(|url| peer_urls.contains(&url)) {
        return Err(status::peer_urls_exist());
    }
    Ok(())
}
