"""All kinds of users of one server, and their requests to each API."""

from __future__ import annotations

import http.client
import json
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import grpc
from google.protobuf.descriptor_pool import Default
from google.protobuf.message_factory import GetMessageClass

from decube.client.local_token import FILE_NAME, read_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, TOKENS
from decube.kit.http.connections import BlockingConnection
from decube.kit.net.unix_sockets import OWNER_SOCKET

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.node import NodeProcess

ROLES: Final = ("everybody", "user", "view", "edit", "admin", "cluster-admin", "masters", "nobody")
"""From the fewest rights. `user` is any identified user, `masters` the group of administrators."""
NAME: Final = "build"
"""The name of the executor, of the node, and of the object in each request."""
_TIMEOUT_S: Final = 60


class Principal(NamedTuple):
    """A client. `role` is None if REST and gRPC do not accept its token."""

    name: str
    role: str | None
    token: str = ""

    def has(self, role: str) -> bool:
        """Return whether its role contains another one."""
        return self.role is not None and ROLES.index(self.role) >= ROLES.index(role)


ANONYMOUS: Final = Principal("anonymous", "everybody")
SOCKET: Final = Principal("owner's socket", "masters")


def owner_of(server: NodeProcess) -> RestClient:
    """Return a client that may do everything in every mode."""
    return RestClient(f"unix:{server.directory / 'data' / OWNER_SOCKET}", _TIMEOUT_S)


def create_principals(server: NodeProcess) -> list[Principal]:
    """Create a user for each role, and the other kinds of clients."""
    owner = owner_of(server)

    def create(title: str, role: str, **draft: object) -> Principal:
        return Principal(title, role, owner.call("POST", TOKENS, body=draft)["token"])

    principals = [
        ANONYMOUS,
        SOCKET,
        create("user without roles", "user", name="nobody"),
        create("executor", "user", name=NAME, kind="executor"),
        create("node", "user", name=f"system:node:{NAME}", groups=["system:nodes"]),
        create("administrator", "masters", name="ada", groups=["system:masters"]),
    ]
    for role in ROLES[2:-2]:
        principals.append(create(role, role, name=role))
        owner.call("PUT", f"{ACCESS}/grants", query={"role": role, "user": role})
    local_token = read_token(server.directory / "data" / FILE_NAME)
    principals.append(Principal("owner's token", None, local_token))
    principals.append(Principal("wrong token", None, principals[-2].token + "x"))
    return principals


class Http:
    """A connection of one principal."""

    def __init__(self, connection: http.client.HTTPConnection, token: str) -> None:
        self._connection = connection
        self._headers = {"Content-Type": "application/json"}
        if token:
            self._headers["Authorization"] = f"Bearer {token}"

    def is_admitted(self, method: str, path: str, body: bytes = b"[]") -> bool:
        """Send a body that no route accepts, and return whether the request got that far."""
        self._connection.request(method, path, None if method == "GET" else body, self._headers)
        response = self._connection.getresponse()
        if response.chunked:
            self._connection.close()  # it can be endless
            return True
        content = response.read()
        assert b"unknown_route" not in content, f"{method} {path} is not served"
        assert response.status < 500 or b"no agent offers" in content, (method, path, content)
        # A webhook is open to everybody, but checks its signature.
        return response.status not in (401, 403, 429) or b"invalid_signature" in content

    def get(self, path: str) -> Any:  # noqa: ANN401 - what JSON holds
        """Return a document."""
        self._connection.request("GET", path, None, self._headers)
        return json.load(self._connection.getresponse())


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("localhost")
        self._path = path

    def connect(self) -> None:
        self.sock = BlockingConnection(self._path, timeout_s=_TIMEOUT_S).connect()


@contextmanager
def rest_of(server: NodeProcess, principal: Principal) -> Iterator[Http]:
    """Connect to the REST port."""
    connection = (
        _UnixConnection(server.directory / "data" / OWNER_SOCKET)
        if principal is SOCKET
        else http.client.HTTPConnection(server.rest_address, timeout=_TIMEOUT_S)
    )
    with closing(connection):
        yield Http(connection, principal.token)


def is_call_admitted(channel: grpc.Channel, name: str, principal: Principal) -> bool:
    """Send a message with no more than an executor's name; return whether the caller passed."""
    path = name if "/" in name else f"proto.DeCubeService/{name}"
    request = GetMessageClass(Default().FindMethodByName(path.replace("/", ".")).input_type)()
    if principal.name == "executor":
        for field in {"ID", "executorID"} & set(request.DESCRIPTOR.fields_by_name):
            setattr(request, field, NAME)
    metadata = (("authorization", f"Bearer {principal.token}"),) if principal.token else ()
    # A stream of one message is the same on the wire as a single response.
    call = channel.unary_stream(f"/{path}")(request.SerializeToString(), _TIMEOUT_S, metadata)
    try:
        list(call)
    except grpc.RpcError:
        assert call.code() is not grpc.StatusCode.UNIMPLEMENTED, f"{name} is not served"
    rejections = ("UNAUTHENTICATED", "PERMISSION_DENIED", "RESOURCE_EXHAUSTED")
    return call.code().name not in rejections


def user_with_rules(admin: RestClient, name: str, rules: object) -> RestClient:
    """Create a user with a role of their own, and return their client."""
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "rules": rules}
    admin.call("PUT", f"{ACCESS}/clusterroles/{name}", body=role)
    admin.call("PUT", f"{ACCESS}/grants", query={"role": name, "user": name})
    client = RestClient(admin.address, _TIMEOUT_S)
    client.token = admin.call("POST", TOKENS, body={"name": name})["token"]
    return client
