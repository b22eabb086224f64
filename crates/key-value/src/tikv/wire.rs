//! Rust types for TiKV's protocol, generated from `proto/tikv`, and what its requests have in common.

use prost::Message;

#[allow(clippy::all, clippy::pedantic, missing_docs, unreachable_pub)]
pub(super) mod metapb {
    tonic::include_proto!("metapb");
}

#[allow(clippy::all, clippy::pedantic, missing_docs, unreachable_pub)]
pub(super) mod pdpb {
    tonic::include_proto!("pdpb");
}

#[allow(clippy::all, clippy::pedantic, missing_docs, unreachable_pub)]
pub(super) mod tikvpb {
    tonic::include_proto!("tikvpb");
}

use tikvpb::{Context, RegionError};

/// A request for the keys of one region.
pub(super) trait ToRegion: Message + 'static {
    type Reply: FromRegion;
    const PATH: &'static str;

    fn for_region(self, context: Context) -> Self;
}

/// A store's response.
pub(super) trait FromRegion: Message + Default + 'static {
    fn take_failure(&mut self) -> Option<RegionError>;
}

macro_rules! requests {
    ($($method:ident: $request:ident -> $reply:ident,)*) => {$(
        impl ToRegion for tikvpb::$request {
            type Reply = tikvpb::$reply;
            const PATH: &'static str = concat!("/tikvpb.Tikv/", stringify!($method));

            fn for_region(self, context: Context) -> Self {
                Self { context: Some(context), ..self }
            }
        }

        impl FromRegion for tikvpb::$reply {
            fn take_failure(&mut self) -> Option<RegionError> {
                self.region_error.take()
            }
        }
    )*};
}

requests! {
    KvScan: ScanRequest -> ScanResponse,
    KvBatchGet: BatchGetRequest -> BatchGetResponse,
    KvPrewrite: PrewriteRequest -> PrewriteResponse,
    KvCommit: CommitRequest -> CommitResponse,
    KvCheckTxnStatus: CheckTxnStatusRequest -> CheckTxnStatusResponse,
    KvScanLock: ScanLockRequest -> ScanLockResponse,
    KvResolveLock: ResolveLockRequest -> ResolveLockResponse,
    KvBatchRollback: BatchRollbackRequest -> BatchRollbackResponse,
}
