"""One harmless call of each RPC of the etcd port, and the RPCs and key prefixes in the source.

A call that passes the guard changes no key: it names a missing one, or a missing lease.
"""

from __future__ import annotations

import ast
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import grpc

from decube.pb.etcd import election_pb2 as election
from decube.pb.etcd import lock_pb2 as lock
from decube.pb.etcd import rpc_pb2 as rpc

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from google.protobuf.message import Message

_ROOT: Final = Path(__file__).resolve().parents[3]
_MISSING_LEASE: Final = 404
_DENIED: Final = "etcdserver: permission denied"


class Probe(NamedTuple):
    """A name below a prefix. The key `name/row` exists, and is attached to `lease`."""

    name: bytes = b""
    lease: int = 0

    @property
    def row(self) -> bytes:
        return self.name + b"/row"


class Call(NamedTuple):
    """A request, and what it does: `read`, `put`, `delete`, `attach`, `administer`, `nothing`."""

    method: str
    effect: str
    request: Callable[[Probe], Message] | None = None


def _put(probe: Probe) -> rpc.PutRequest:
    return rpc.PutRequest(key=probe.name, ignore_value=True)


def _attach(probe: Probe) -> rpc.PutRequest:
    return rpc.PutRequest(key=b"/other", ignore_value=True, lease=probe.lease)


def _range(probe: Probe) -> rpc.RangeRequest:
    return rpc.RangeRequest(key=probe.name, range_end=probe.name + b"0")


def _delete(probe: Probe) -> rpc.DeleteRangeRequest:
    return rpc.DeleteRangeRequest(key=probe.name)


def _nested(operation: rpc.RequestOp) -> rpc.TxnRequest:
    """Return a transaction that has the operation in a branch which is not taken."""
    return rpc.TxnRequest(success=[rpc.RequestOp(request_txn=rpc.TxnRequest(failure=[operation]))])


def _watch(probe: Probe) -> rpc.WatchRequest:
    return rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=probe.row))


def _leader(probe: Probe) -> election.LeaderKey:
    return election.LeaderKey(key=probe.name, rev=1)


ON_KEYS: Final = (
    Call("KV/Range", "read", _range),
    Call("KV/RangeStream", "read", _range),
    Call("KV/Put", "put", _put),
    Call("KV/Put", "attach", _attach),
    Call("KV/DeleteRange", "delete", _delete),
    Call("KV/Txn", "read", lambda p: rpc.TxnRequest(compare=[rpc.Compare(key=p.row)])),
    Call("KV/Txn", "read", lambda p: _nested(rpc.RequestOp(request_range=_range(p)))),
    Call("KV/Txn", "put", lambda p: _nested(rpc.RequestOp(request_put=_put(p)))),
    Call("KV/Txn", "attach", lambda p: _nested(rpc.RequestOp(request_put=_attach(p)))),
    Call("KV/Txn", "delete", lambda p: _nested(rpc.RequestOp(request_delete_range=_delete(p)))),
    Call("Watch/Watch", "read", _watch),
    Call("Lock/Lock", "put", lambda p: lock.LockRequest(name=p.name, lease=_MISSING_LEASE)),
    Call("Lock/Unlock", "delete", lambda p: lock.UnlockRequest(key=p.name)),
    Call(
        "Election/Campaign",
        "put",
        lambda p: election.CampaignRequest(name=p.name, lease=_MISSING_LEASE),
    ),
    Call("Election/Proclaim", "put", lambda p: election.ProclaimRequest(leader=_leader(p))),
    Call("Election/Resign", "delete", lambda p: election.ResignRequest(leader=_leader(p))),
    Call("Election/Leader", "read", lambda p: election.LeaderRequest(name=p.name)),
    Call("Election/Observe", "read", lambda p: election.LeaderRequest(name=p.name)),
    # The end of a lease deletes its keys.
    Call("Lease/LeaseKeepAlive", "delete", lambda p: rpc.LeaseKeepAliveRequest(ID=p.lease)),
    Call("Lease/LeaseTimeToLive", "delete", lambda p: rpc.LeaseTimeToLiveRequest(ID=p.lease)),
    Call("Lease/LeaseRevoke", "delete", lambda p: rpc.LeaseRevokeRequest(ID=p.lease)),
)
"""In the order in which they are made: the last one ends the lease of the probe."""


def _alarm(action: rpc.AlarmRequest.AlarmAction.ValueType) -> Callable[[Probe], Message]:
    return lambda _: rpc.AlarmRequest(action=action)


def _all(effect: str, service: str, names: str) -> Iterator[Call]:
    return (Call(f"{service}/{name}", effect) for name in names.split())


ON_THE_STORE: Final = (
    Call("Maintenance/Snapshot", "read"),
    Call("Maintenance/Alarm", "nothing", _alarm(rpc.AlarmRequest.GET)),
    Call("Maintenance/Alarm", "administer", _alarm(rpc.AlarmRequest.ACTIVATE)),
    Call("Maintenance/Alarm", "administer", _alarm(rpc.AlarmRequest.DEACTIVATE)),
    *_all("administer", "Maintenance", "Hash HashKV MoveLeader Downgrade"),
    *_all("administer", "Cluster", "MemberAdd MemberRemove MemberUpdate MemberPromote"),
    *_all("administer", "Auth", "AuthEnable AuthDisable"),
    *_all("administer", "Auth", "UserAdd UserDelete UserChangePassword UserGrantRole"),
    *_all("administer", "Auth", "UserRevokeRole RoleAdd RoleDelete RoleGrantPermission"),
    *_all("administer", "Auth", "RoleRevokePermission"),
    *_all("nothing", "Auth", "AuthStatus Authenticate UserGet UserList RoleGet RoleList"),
    *_all("nothing", "KV", "Compact"),
    *_all("nothing", "Lease", "LeaseGrant LeaseLeases"),
    *_all("nothing", "Maintenance", "Status Defragment"),
    *_all("nothing", "Cluster", "MemberList"),
    *_all("nothing", "Health", "Check List Watch"),
    *_all("nothing", "ServerReflection", "ServerReflectionInfo"),
)


class Method(NamedTuple):
    """The path of an RPC, and whether it has exactly one request and one response."""

    path: str
    is_unary: bool


def methods_in_source() -> dict[str, Method]:
    """Return all RPCs of the port, by the names that calls have."""
    source = (_ROOT / "crates/etcd-api/src/grpc/method.rs").read_text()
    found = re.findall(r'"(unary|\w+_stream)" "([\w.]+)\.(\w+)" "(\w+)"', source)
    return {
        f"{service}/{name}": Method(f"/{package}.{service}/{name}", kind == "unary")
        for kind, package, service, name in found
    }


_METHODS: Final = methods_in_source()


def is_denied(
    channel: grpc.Channel, metadata: tuple[tuple[str, str], ...], call: Call, probe: Probe
) -> bool | None:
    """Make a call. Return whether the guard rejects it; None if this store lacks the RPC."""
    request = call.request(probe).SerializeToString() if call.request else b""
    path, is_unary = _METHODS[call.method]
    try:
        if is_unary:
            first = channel.unary_unary(path)(request, metadata=metadata, timeout=60)
        else:
            responses = channel.unary_stream(path)(request, metadata=metadata, timeout=60)
            first = next(responses, None)
            responses.cancel()
    except grpc.RpcError as error:
        details = error.details() or ""
        if error.code() in (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAVAILABLE):
            raise
        return None if "not available with store.backend" in details else _DENIED in details
    # As in etcd, a denied observer gets an empty stream, and a denied watcher the reason.
    return (
        first is None if call.method == "Election/Observe" else _DENIED.encode() in (first or b"")
    )


def prefixes_in_source() -> set[str]:
    """Return the first segment after `/decube/` of every key that the product names."""
    found: set[str] = set()
    for file in (_ROOT / "src/decube").rglob("*.py"):
        text = file.read_text()
        found |= set(re.findall(r'(?:["`]|^ *)/decube/([a-z][a-z-]+)', text, re.MULTILINE))
        if "decube.objects.kind" in text:
            found |= set(re.findall(r"\{ROOT\}([a-z][a-z-]+)", text))
            found |= set(_resources(ast.parse(text)))
    return found


def _resources(module: ast.Module) -> Iterator[str]:
    """Return the resources of the kinds whose keys follow from that name."""
    for node in ast.walk(module):
        if isinstance(node, ast.Call) and ast.unparse(node.func).partition("[")[0] == "Kind":
            named = {keyword.arg: keyword.value for keyword in node.keywords}
            if not named.keys() & {"api", "root"}:
                yield ast.literal_eval(named.get("resource") or node.args[0])
