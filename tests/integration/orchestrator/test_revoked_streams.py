"""Streams of the Kubernetes API end with the credential or permission of their user."""

from __future__ import annotations

import base64
import http.client
import json
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import Cli
from tests.support.network.websocket import BINARY, CLOSE, PING, PONG, TEXT, websocket_to
from tests.support.orchestrator.kubernetes_requests import response_of
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import WAIT_S_MAX, wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

SECRETS = "/api/v1/namespaces/default/secrets?watch=1"
AS_NODE = {"Impersonate-User": "system:node:one", "Impersonate-Group": "system:nodes"}
AS_AGENT = {**AS_NODE, "Impersonate-User": "system:node:two"}


class Server(Orchestrator):
    """A server with access control, whose administrator has the token `admin`."""

    admin = ""

    @property
    def api(self) -> str:
        return f"https://{self.kubernetes_address}"

    def rest(self, method: str, path: str, body: object = None, token: str = "") -> Any:  # noqa: ANN401 - any JSON
        url, content = f"http://{self.rest_address}/api/v1{path}", body and json.dumps(body)
        with response_of(url, token or self.admin, method, content or None) as response:
            found = json.loads(response.read())
            assert response.status < 300, found
            return found

    def editor(self, name: str) -> dict[str, Any]:
        """Return the token of a new user with the role `edit`."""
        self.rest("PUT", f"/access/grants?role=edit&user={name}")
        token: dict[str, Any] = self.rest("POST", "/access/tokens", {"name": name})
        return token

    def revoke(self, token: dict[str, Any]) -> None:
        self.rest("DELETE", f"/access/tokens/{token['info']['id']}")

    def create(self, kind: str, name: str, **fields: object) -> None:
        item = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}
        self.kubectl("apply", "-f", "-", given=json.dumps(item))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server(tmp_path_factory.mktemp("streams")) as found:
        found.ensure_started()
        environment = {"DECUBE_ADDRESS": found.rest_address, "HOME": str(found.directory)}
        cli = Cli(environment, reason="only the owner can turn access control on")
        assert cli("access", "init", "--user", "ada", "--yes").returncode == 0
        assert cli("access", "grant", "cluster-admin", "--user", "ada").returncode == 0
        found.admin = cli("access", "tokens", "create", "ada").stdout.strip()
        yield found


@contextmanager
def watch_that_ends(
    url: str, token: str, code: int, headers: Mapping[str, str] | None = None
) -> Iterator[None]:
    """Open a watch before the block, and expect its end with an error after it."""
    with response_of(url, token, headers=headers) as response:
        assert response.status == 200
        yield
        last = json.loads(response.read().splitlines()[-1])
    assert (last["type"], last["object"]["code"]) == ("ERROR", code)


def test_a_watch_ends_with_its_token(server: Server) -> None:
    """It kept delivering Secrets for up to half an hour."""
    bob = server.editor("bob")
    signed = server.rest("POST", "/access/signed-tokens", {"audience": "decube"}, bob["token"])
    with response_of(server.api + SECRETS, server.admin) as other:
        with (
            watch_that_ends(server.api + SECRETS, bob["token"], 401),
            watch_that_ends(server.api + SECRETS, signed["token"], 401),
            watch_that_ends(f"http://{server.rest_address}/kubernetes{SECRETS}", bob["token"], 401),
        ):
            server.revoke(bob)
        server.create("Secret", "later")
        assert any(b'"later"' in line for line in other)


async def test_a_websocket_watch_has_a_message_per_event_until_its_token_ends(
    server: Server,
) -> None:
    """fabric8 hung, because the server ignored the upgrade."""
    for name in ("first", "second"):
        server.create("ConfigMap", name, data={"text": "ä\n" * 100})
    erin = server.editor("erin")
    token = base64.urlsafe_b64encode(erin["token"].encode()).decode().rstrip("=")
    offered = f"base64url.bearer.authorization.k8s.io.{token}, base64.binary.k8s.io"
    path = "/api/v1/namespaces/default/configmaps?watch=1&fieldSelector=metadata.name!%3D"
    headers = {"Sec-WebSocket-Protocol": offered, "Origin": "http://localhost"}
    async with websocket_to(f"{server.api}{path}kube-root-ca.crt", **headers) as watch:
        assert watch.protocol == "base64.binary.k8s.io"
        for name in ("first", "second"):
            opcode, event = await watch.read()
            assert (opcode, json.loads(event)["object"]["metadata"]["name"]) == (TEXT, name)
        await watch.send(PING, b"there?")
        assert await watch.read() == (PONG, b"there?")
        server.revoke(erin)
        assert json.loads((await watch.read()).payload)["object"]["code"] == 401
        assert await watch.read() == (CLOSE, (1000).to_bytes(2, "big"))


async def test_a_watch_of_the_web_page_is_framed_only_by_the_rest_port(server: Server) -> None:
    url = f"http://{server.rest_address}/kubernetes/api/v1/namespaces?watch=1"
    headers = {"Sec-WebSocket-Protocol": "decube.stream", "Authorization": f"Bearer {server.admin}"}
    async with websocket_to(url, **headers) as watch:
        opcode, events = await watch.read()
    assert (opcode, json.loads(events.splitlines()[0])["type"]) == (BINARY, "ADDED")


def test_a_watch_ends_with_its_permission(server: Server) -> None:
    token = server.editor("carol")["token"]
    with watch_that_ends(server.api + SECRETS, token, 403):
        server.rest("DELETE", "/access/grants?role=edit&user=carol")


def test_a_watch_ends_with_the_permission_to_impersonate(server: Server) -> None:
    token = server.editor("dave")["token"]
    server.rest("PUT", "/access/grants?role=edit&user=system:serviceaccount:default:default")
    headers = {"Impersonate-User": "system:serviceaccount:default:default"}
    with watch_that_ends(server.api + SECRETS, token, 403, headers):
        server.rest("DELETE", "/access/grants?role=edit&user=dave")


def test_a_watch_ends_with_its_service_account(server: Server) -> None:
    server.create("ServiceAccount", "robot")
    server.rest("PUT", "/access/grants?role=edit&user=system:serviceaccount:default:robot")
    token = server.kubectl("create", "token", "robot").strip()
    with watch_that_ends(server.api + SECRETS, token, 401):
        server.kubectl("delete", "serviceaccount", "robot")


def test_the_streams_of_a_web_page_end_when_it_signs_out(server: Server) -> None:
    code = server.rest("POST", "/web/codes")["code"]
    session = server.rest("POST", "/web/sessions", {"code": code})["token"]
    rest = f"http://{server.rest_address}"
    with (
        watch_that_ends(f"{rest}/kubernetes{SECRETS}", session, 401),
        response_of(f"{rest}/api/v1/pods?watch=true", session) as pods,
        response_of(f"{rest}/api/v1/live", session) as live,
    ):
        server.rest("DELETE", "/web/sessions", token=session)
        assert json.loads(pods.read().splitlines()[-1])["error"]["code"] == "unauthenticated"
        assert (live.status, live.read()[-1:]) == (200, b"\n")


def test_a_node_loses_a_secret_with_its_pod_and_all_watches_with_its_node(server: Server) -> None:
    server.create("Node", "one")
    container = {"name": "main", "image": "any", "envFrom": [{"secretRef": {"name": "db"}}]}
    server.create("Pod", "user", spec={"nodeName": "one", "containers": [container]})
    secret = f"{server.api}{SECRETS}&fieldSelector=metadata.name%3Ddb"
    with watch_that_ends(f"{server.api}/api/v1/services?watch=1", server.admin, 403, AS_NODE):
        with watch_that_ends(secret, server.admin, 403, AS_NODE):
            server.kubectl("delete", "pod", "user", "--force")
        server.kubectl("delete", "node", "one")


@contextmanager
def link_of_agent(server: Server, link_id: str, status: int) -> Iterator[socket.socket]:
    """Open the connection of an agent for a task, and begin the response to its client."""
    host, _, port = server.kubernetes_address.partition(":")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with context.wrap_socket(socket.create_connection((host, int(port)), WAIT_S_MAX)) as link:
        request = f"POST /decube/v1/agents/two/links/{link_id} HTTP/1.1\r\nHost: {host}\r\n"
        request += "".join(f"{name}: {value}\r\n" for name, value in AS_AGENT.items())
        link.sendall(f"{request}Authorization: Bearer {server.admin}\r\n\r\n".encode())
        assert b" 101 " in link.recv(4096)
        link.sendall(b"[%d, []]\nfirst\n" % status)
        yield link


@pytest.mark.parametrize(
    ("subresource", "status"),
    [("log", 200), ("proxy/", 200), ("exec", 101), ("attach", 101), ("portforward", 101)],
)
def test_a_connection_to_a_pod_ends_on_both_sides(
    server: Server, subresource: str, status: int
) -> None:
    """A shell stayed open after its user was removed."""
    spec = {"nodeName": "two", "containers": [{"name": "main", "image": "any"}]}
    server.create("Node", "two")
    server.create("Pod", "shell", spec=spec)
    user = server.editor(f"user-of-{subresource.rstrip('/')}")

    def use_until_closed() -> int:
        url = f"{server.api}/api/v1/namespaces/default/pods/shell/{subresource}"
        with response_of(url, user["token"]) as response:
            # After a switch of protocols the response has no body, but its connection has.
            reader = response.fp if status == 101 else response
            assert reader.readline() == b"first\n"
            server.revoke(user)
            if status == 101:
                assert reader.read() == b""
            else:
                with pytest.raises(http.client.IncompleteRead):
                    reader.read()
            return response.status

    with (
        response_of(
            f"{server.api}/decube/v1/agents/two/tasks", server.admin, headers=AS_AGENT
        ) as tasks,
        ThreadPoolExecutor() as pool,
    ):
        assert tasks.readline() == b"\n"
        client = pool.submit(use_until_closed)
        task = json.loads(next(line for line in tasks if line.strip()))
        with link_of_agent(server, task["id"], status) as link:
            assert link.recv(1) == b""
        assert client.result() == status

    def entries() -> list[tuple[str, int, bool]]:
        lines = map(json.loads, (server.directory / "data" / "audit.log").read_text().splitlines())
        return [
            (entry["event"], entry["status"], "revoked" in entry.get("reason", ""))
            for entry in lines
            if entry.get("subresource") == subresource.rstrip("/")
        ]

    expected = [("stream started", status, False), ("request", status, True)]
    wait_until(lambda: entries() == expected, "the audit log has the start and the end")
