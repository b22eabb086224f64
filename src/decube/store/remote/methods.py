"""The methods of etcd's API that we call, with the codecs of their messages.

The Rust core converts ranges, transactions and watch events. The other calls are small or rare, and
use the generated messages.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube import _native
from decube.kit.errors import Invalid
from decube.store.remote import messages as rpc

if TYPE_CHECKING:
    from collections.abc import Callable

    from google.protobuf.message import Message

    from decube.store.types import Txn


@dataclass(frozen=True, slots=True)
class Method[Request, Response]:
    """A gRPC method."""

    path: str
    encode: Callable[[Request], bytes]
    decode: Callable[[bytes], Response]


def _generated[RequestMessage: "Message", ResponseMessage: "Message"](
    name: str, types: Callable[[], tuple[type[RequestMessage], type[ResponseMessage]]]
) -> Method[RequestMessage, ResponseMessage]:
    """Return a method. `types` is a function, because naming a message imports all of them."""

    def decode(content: bytes) -> ResponseMessage:
        _, response = types()
        return response.FromString(content)

    return Method(f"/etcdserverpb.{name}", _serialize, decode)


def _serialize(request: Message) -> bytes:
    return request.SerializeToString()


def _encode_txn_request(request: Txn) -> bytes:
    try:
        return _native.encode_txn_request(request)
    except _native.StoreError as error:
        _, message, attributes = error.args
        raise Invalid(message, field=str(attributes["field"])) from None


RANGE: Final = Method(
    "/etcdserverpb.KV/Range", _native.encode_range_request, _native.decode_range_response
)
TXN: Final = Method("/etcdserverpb.KV/Txn", _encode_txn_request, _native.decode_txn_response)
WATCH: Final[Method[rpc.WatchRequest, _native._WatchResponse]] = Method(
    "/etcdserverpb.Watch/Watch", _serialize, _native.decode_watch_response
)

# For migrations, which need fields that the store's types lack.
RAW_RANGE: Final = _generated("KV/Range", lambda: (rpc.RangeRequest, rpc.RangeResponse))
RAW_TXN: Final = _generated("KV/Txn", lambda: (rpc.TxnRequest, rpc.TxnResponse))

PUT: Final = _generated("KV/Put", lambda: (rpc.PutRequest, rpc.PutResponse))
COMPACT: Final = _generated("KV/Compact", lambda: (rpc.CompactionRequest, rpc.CompactionResponse))
ALARM: Final = _generated("Maintenance/Alarm", lambda: (rpc.AlarmRequest, rpc.AlarmResponse))
STATUS: Final = _generated("Maintenance/Status", lambda: (rpc.StatusRequest, rpc.StatusResponse))

LEASE_GRANT: Final = _generated(
    "Lease/LeaseGrant", lambda: (rpc.LeaseGrantRequest, rpc.LeaseGrantResponse)
)
LEASE_KEEP_ALIVE: Final = _generated(
    "Lease/LeaseKeepAlive", lambda: (rpc.LeaseKeepAliveRequest, rpc.LeaseKeepAliveResponse)
)
LEASE_REVOKE: Final = _generated(
    "Lease/LeaseRevoke", lambda: (rpc.LeaseRevokeRequest, rpc.LeaseRevokeResponse)
)
LEASE_TIME_TO_LIVE: Final = _generated(
    "Lease/LeaseTimeToLive", lambda: (rpc.LeaseTimeToLiveRequest, rpc.LeaseTimeToLiveResponse)
)
LEASE_LEASES: Final = _generated(
    "Lease/LeaseLeases", lambda: (rpc.LeaseLeasesRequest, rpc.LeaseLeasesResponse)
)

AUTHENTICATE: Final = _generated(
    "Auth/Authenticate", lambda: (rpc.AuthenticateRequest, rpc.AuthenticateResponse)
)
AUTH_ENABLE: Final = _generated(
    "Auth/AuthEnable", lambda: (rpc.AuthEnableRequest, rpc.AuthEnableResponse)
)
AUTH_STATUS: Final = _generated(
    "Auth/AuthStatus", lambda: (rpc.AuthStatusRequest, rpc.AuthStatusResponse)
)
USER_ADD: Final = _generated(
    "Auth/UserAdd", lambda: (rpc.AuthUserAddRequest, rpc.AuthUserAddResponse)
)
USER_GET: Final = _generated(
    "Auth/UserGet", lambda: (rpc.AuthUserGetRequest, rpc.AuthUserGetResponse)
)
USER_LIST: Final = _generated(
    "Auth/UserList", lambda: (rpc.AuthUserListRequest, rpc.AuthUserListResponse)
)
USER_DELETE: Final = _generated(
    "Auth/UserDelete", lambda: (rpc.AuthUserDeleteRequest, rpc.AuthUserDeleteResponse)
)
USER_GRANT_ROLE: Final = _generated(
    "Auth/UserGrantRole", lambda: (rpc.AuthUserGrantRoleRequest, rpc.AuthUserGrantRoleResponse)
)
ROLE_ADD: Final = _generated(
    "Auth/RoleAdd", lambda: (rpc.AuthRoleAddRequest, rpc.AuthRoleAddResponse)
)
ROLE_GET: Final = _generated(
    "Auth/RoleGet", lambda: (rpc.AuthRoleGetRequest, rpc.AuthRoleGetResponse)
)
ROLE_LIST: Final = _generated(
    "Auth/RoleList", lambda: (rpc.AuthRoleListRequest, rpc.AuthRoleListResponse)
)
ROLE_DELETE: Final = _generated(
    "Auth/RoleDelete", lambda: (rpc.AuthRoleDeleteRequest, rpc.AuthRoleDeleteResponse)
)
ROLE_GRANT_PERMISSION: Final = _generated(
    "Auth/RoleGrantPermission",
    lambda: (rpc.AuthRoleGrantPermissionRequest, rpc.AuthRoleGrantPermissionResponse),
)
ROLE_REVOKE_PERMISSION: Final = _generated(
    "Auth/RoleRevokePermission",
    lambda: (rpc.AuthRoleRevokePermissionRequest, rpc.AuthRoleRevokePermissionResponse),
)
