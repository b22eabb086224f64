//! Enumerates the keys and leases that a request accesses.

use decube_engine::LeaseId;

use super::keys::{Keys, ROOT};
use crate::wire::etcdserverpb as pb;
use crate::wire::etcdserverpb::request_op::Request;

/// One access to keys.
#[derive(Clone, Copy)]
pub(crate) enum KeyAccess<'a> {
    /// A range or a watch, whose response can leave out keys.
    List(Keys<'a>),
    /// A comparison or a snapshot, which would be wrong without some of its keys.
    Read(Keys<'a>),
    Put(&'a [u8], LeaseId),
    Delete(Keys<'a>),
}

impl<'a> KeyAccess<'a> {
    pub(super) fn keys(self) -> Keys<'a> {
        match self {
            Self::List(keys) | Self::Read(keys) | Self::Delete(keys) => keys,
            Self::Put(key, _) => Keys::single(key),
        }
    }

    pub(super) fn is_write(self) -> bool {
        !matches!(self, Self::List(_) | Self::Read(_))
    }

    /// The lease to which a key is attached.
    pub(crate) fn lease(self) -> Option<LeaseId> {
        match self {
            Self::Put(_, lease) if lease != LeaseId::NONE => Some(lease),
            _ => None,
        }
    }
}

/// A request whose key accesses can be enumerated.
pub(crate) trait Reach: Clone {
    /// The first result for an access of the request, in both branches of all its transactions.
    fn find_map<T>(&self, test: &mut impl FnMut(KeyAccess<'_>) -> Option<T>) -> Option<T>;

    fn any(&self, test: impl Fn(KeyAccess<'_>) -> bool) -> bool {
        self.find_map(&mut |access| test(access).then_some(())).is_some()
    }

    /// Whether it can put or delete a key.
    fn writes(&self) -> bool {
        self.any(|access| matches!(access, KeyAccess::Put(..) | KeyAccess::Delete(_)))
    }

    /// Whether it can read, write or compare a key below [`ROOT`].
    fn reaches_root(&self) -> bool {
        self.any(|access| access.keys().overlap(ROOT))
    }

    /// Whether it can use a key that is not open on every guarded store.
    fn reaches_guarded_keys(&self) -> bool {
        self.any(|access| access.keys().are_guarded(true))
    }

    /// Whether a guarded store may leave keys out of its response.
    fn may_have_hidden_keys(&self) -> bool {
        self.any(|access| {
            matches!(access, KeyAccess::List(keys) if !keys.range_end.is_empty() && keys.are_guarded(true))
        })
    }
}

impl Reach for KeyAccess<'_> {
    fn find_map<T>(&self, test: &mut impl FnMut(KeyAccess<'_>) -> Option<T>) -> Option<T> {
        test(*self)
    }
}

impl Reach for pb::RangeRequest {
    fn find_map<T>(&self, test: &mut impl FnMut(KeyAccess<'_>) -> Option<T>) -> Option<T> {
        test(KeyAccess::List(Keys { key: &self.key, range_end: &self.range_end }))
    }
}

impl Reach for pb::PutRequest {
    fn find_map<T>(&self, test: &mut impl FnMut(KeyAccess<'_>) -> Option<T>) -> Option<T> {
        test(KeyAccess::Put(&self.key, LeaseId(self.lease)))
    }
}

impl Reach for pb::DeleteRangeRequest {
    fn find_map<T>(&self, test: &mut impl FnMut(KeyAccess<'_>) -> Option<T>) -> Option<T> {
        test(KeyAccess::Delete(Keys { key: &self.key, range_end: &self.range_end }))
    }
}

impl Reach for pb::WatchCreateRequest {
    fn find_map<T>(&self, test: &mut impl FnMut(KeyAccess<'_>) -> Option<T>) -> Option<T> {
        test(KeyAccess::List(Keys { key: &self.key, range_end: &self.range_end }))
    }
}

impl Reach for pb::SnapshotRequest {
    fn find_map<T>(&self, test: &mut impl FnMut(KeyAccess<'_>) -> Option<T>) -> Option<T> {
        test(KeyAccess::Read(Keys { key: b"\0", range_end: b"\0" }))
    }
}

impl Reach for pb::TxnRequest {
    fn find_map<T>(&self, test: &mut impl FnMut(KeyAccess<'_>) -> Option<T>) -> Option<T> {
        let compared = self.compare.iter().find_map(|compare| {
            test(KeyAccess::Read(Keys { key: &compare.key, range_end: &compare.range_end }))
        });
        let mut operations = self.success.iter().chain(&self.failure);
        compared.or_else(|| {
            operations.find_map(|operation| match operation.request.as_ref()? {
                Request::RequestRange(request) => request.find_map(test),
                Request::RequestPut(request) => request.find_map(test),
                Request::RequestDeleteRange(request) => request.find_map(test),
                Request::RequestTxn(request) => request.find_map(test),
            })
        })
    }
}
