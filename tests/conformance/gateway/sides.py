"""Sends the requests of the differential tests through the JSON gateway."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

import httpx2
from google.protobuf import json_format
from google.protobuf.message_factory import GetMessageClass
from tests.conformance.differential.sides import CALL_SECONDS_MAX, Side

from decube.pb.etcd import election_pb2, lock_pb2
from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from google.protobuf.message import Message
    from tests.conformance.differential.requests import Step
    from tests.conformance.differential.sides import ResponseText

PATHS: Final = {
    "KV.Range": "kv/range",
    "KV.RangeStream": "kv/range",  # a stream of ranges has no path of its own
    "KV.Put": "kv/put",
    "KV.DeleteRange": "kv/deleterange",
    "KV.Txn": "kv/txn",
    "KV.Compact": "kv/compaction",
    "Lease.LeaseGrant": "lease/grant",
    "Lease.LeaseRevoke": "lease/revoke",
    "Lease.LeaseKeepAlive": "lease/keepalive",
    "Lease.LeaseTimeToLive": "lease/timetolive",
    "Lease.LeaseLeases": "lease/leases",
    "Maintenance.Alarm": "maintenance/alarm",
    "Maintenance.HashKV": "maintenance/hashkv",
    "Maintenance.Defragment": "maintenance/defragment",
    "Lock.Lock": "lock/lock",
    "Lock.Unlock": "lock/unlock",
    "Election.Campaign": "election/campaign",
    "Election.Proclaim": "election/proclaim",
    "Election.Leader": "election/leader",
    "Election.Resign": "election/resign",
    "Auth.AuthEnable": "auth/enable",
    "Auth.AuthDisable": "auth/disable",
    "Auth.AuthStatus": "auth/status",
    "Auth.Authenticate": "auth/authenticate",
    "Auth.UserAdd": "auth/user/add",
    "Auth.UserGet": "auth/user/get",
    "Auth.UserList": "auth/user/list",
    "Auth.UserDelete": "auth/user/delete",
    "Auth.UserChangePassword": "auth/user/changepw",
    "Auth.UserGrantRole": "auth/user/grant",
    "Auth.UserRevokeRole": "auth/user/revoke",
    "Auth.RoleAdd": "auth/role/add",
    "Auth.RoleGet": "auth/role/get",
    "Auth.RoleList": "auth/role/list",
    "Auth.RoleDelete": "auth/role/delete",
    "Auth.RoleGrantPermission": "auth/role/grant",
    "Auth.RoleRevokePermission": "auth/role/revoke",
}
PRINTED: Final = ("content-type", "grpc-metadata-content-type", "www-authenticate")
_MASKED: Final = {"cluster_id", "member_id", "raft_term", "token"}
_SERVICES: Final = {
    service.name: service
    for file in (pb, lock_pb2, election_pb2)
    for service in file.DESCRIPTOR.services_by_name.values()
}


class GatewaySide(Side):
    """One server. Its watchers use gRPC."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.client = httpx2.Client(base_url=f"http://{address}/v3/", timeout=CALL_SECONDS_MAX)
        self._sent = 0

    def close(self) -> None:
        """Close the connections."""
        super().close()
        self.client.close()

    def call(self, step: Step) -> tuple[ResponseText, Message | None]:
        """Send a request, with both kinds of field names in turn."""
        self._sent += 1
        body = json_format.MessageToJson(
            step.request, preserving_proto_field_name=self._sent % 2 == 0
        )
        headers = [("authorization", token) for _, token in self.metadata(step.user)]
        response = self.client.post(PATHS[step.call], content=body, headers=headers)
        if response.status_code != httpx2.codes.OK:
            return described(response), None
        service, _, method = step.call.partition(".")
        message = GetMessageClass(_SERVICES[service].methods_by_name[method].output_type)()
        fields = json.loads(response.text.splitlines()[0])
        json_format.ParseDict(fields.get("result", fields), message, ignore_unknown_fields=True)
        return described(response), message


def described(response: httpx2.Response) -> ResponseText:
    """Write a response without values that may differ."""
    headers = {name: response.headers[name] for name in PRINTED if name in response.headers}
    lines = [shown(line) for line in response.text.splitlines()]
    return "\n".join([f"{response.status_code} {headers}", *lines])


def shown(line: str) -> str:
    """Write an object without values that may differ; its fields stay in order."""

    def masked(fields: list[tuple[str, Any]]) -> dict[str, Any]:
        kept = {name: value for name, value in fields if name not in _MASKED}
        if "grantedTTL" in kept:
            kept["TTL"] = "1" if int(kept.get("TTL", 0)) > 0 else "0"
        for name in ("keys", "leases"):
            if isinstance(kept.get(name), list):
                kept[name] = sorted(kept[name], key=str)
        return kept

    return json.dumps(json.loads(line, object_pairs_hook=masked))
