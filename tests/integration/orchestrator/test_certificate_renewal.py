"""The certificates of the Kubernetes API stay valid, whatever the clock does."""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
import subprocess
from contextlib import closing
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.cli import Cli
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.network.shell import shell
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.agent.bootstrap import join_cluster, set_kubeconfig_server_address
from decube.agent.certificate_rotation import ClientCertificateManager
from decube.agent.node_state.problems import NodeProblemTracker
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config, read_client_certificate
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.crypto.certificates import certificate_info, read_certificates
from decube.kit.errors import AlreadyExists, Conflict, DecubeError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.client.kubernetes.kubeconfig import ClientConfig

CLOCK = SystemClock()
ADDRESS = "172.30.0.1"


class ShiftedServer(Orchestrator):
    """A server whose wall clock a test sets."""

    def __init__(self, directory: Path, offset: str) -> None:
        self._offset = directory / "offset"
        self.shift(offset)
        super().__init__(
            directory,
            LD_PRELOAD=str(require("libfaketime")),
            FAKETIME_TIMESTAMP_FILE=str(self._offset),
            FAKETIME_CACHE_DURATION="1",
            FAKETIME_DONT_FAKE_MONOTONIC="1",
            NO_FAKE_STAT="1",
        )

    def shift(self, offset: str) -> None:
        self._offset.write_text(f"{offset}\n")

    def wait_until_valid(self) -> None:
        wait_until(lambda: is_accepted(self.kubeconfig), "the certificates are renewed")


def call(access: ClientConfig, method: str, path: str, body: object = None) -> dict[str, str]:
    async def send() -> dict[str, str]:
        api = KubernetesClient(access)
        try:
            return await api.call(method, path, body)
        finally:
            api.close()

    return asyncio.run(send())


def is_accepted(kubeconfig: Path) -> bool:
    try:
        call(load_client_config(kubeconfig), "GET", "/version")
    except DecubeError:
        return False
    return True


def new_token(server: Orchestrator) -> str:
    return call(load_client_config(server.kubeconfig), "POST", "/decube/v1/node-tokens", {})[
        "token"
    ]


def joined(server: Orchestrator, token: str, file: Path, *, days_later: int = 0) -> bytes:
    """Join as the node `one`, and return its certificate."""
    now = CLOCK.now() + timedelta(days=days_later)
    asyncio.run(join_cluster(server.kubernetes_address, token, "one", file, now))
    return read_client_certificate(file)[0]


@pytest.mark.parametrize("offset", ["-400d", "+30d"])
def test_certificates_are_renewed_after_the_clock_is_corrected(tmp_path: Path, offset: str) -> None:
    """They were issued once: after a year, or a boot with a wrong clock, nobody could connect."""
    with ShiftedServer(tmp_path, offset) as server:
        server.ensure_started()
        assert not is_accepted(server.kubeconfig)
        # As the server's own agent does, a client has read the old file.
        access = load_client_config(server.kubeconfig)
        credentials = ClientCertificateManager(access, server.kubeconfig, CLOCK)
        assert (
            "this machine's clock says"
            in credentials.explain_certificate_error(Unavailable("TLS")).message
        )
        server.shift("+0")
        server.wait_until_valid()
        credentials.reload_certificate_if_changed()
        assert call(access, "GET", "/api/v1/namespaces/default")["kind"] == "Namespace"
        metrics = server.get_from_rest_port("/metrics").text
    for series in ('{listener="kubernetes"} ', '{role="administrator"} '):
        expiry_s = float(metrics.split(f"not_after_timestamp_seconds{series}")[1].split()[0])
        assert round((expiry_s - CLOCK.now().timestamp()) / 86400) == 365


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Return a server that listens on all interfaces of a machine without a default route."""
    network = LoopbackOnly()
    with network.entered():
        subprocess.run([require("ip"), "address", "add", ADDRESS, "dev", "lo"], check=True)
        names = {"DECUBE_ORCHESTRATOR_CERTIFICATE_NAMES": "API.example.com,*.lb.example.com"}
        with Orchestrator(tmp_path_factory.mktemp("server"), host="", **names) as running:
            running.ensure_started()
            running.kubernetes_address = ADDRESS + running.kubernetes_address
            yield running
    network.close()


def has_name(server: Orchestrator, name: str) -> bool:
    context = ssl.create_default_context(cafile=server.kubeconfig.with_name("ca.crt"))
    port = int(server.kubernetes_address.rpartition(":")[2])
    try:
        with socket.create_connection((ADDRESS, port)) as plain:
            context.wrap_socket(plain, server_hostname=name).close()
    except ssl.SSLCertVerificationError:
        return False
    return True


def test_the_api_can_listen_on_all_interfaces(server: Orchestrator) -> None:
    """The kubeconfig led to 0.0.0.0, which the certificate did not have."""
    assert "default" in server.kubectl("get", "namespaces")
    for name in (ADDRESS, socket.gethostname(), "api.example.com", "a.lb.example.com"):
        assert has_name(server, name), name
    create = ("nodes", "token", "create", "--kubeconfig", str(server.kubeconfig))
    expected = f"--server {server.kubernetes_address} "
    cli = Cli(reason="the subject is the server's own kubeconfig")
    wait_until(lambda: expected in cli(*create).stdout, "the command has the address")


def test_a_join_command_has_the_address_right_after_a_start(
    server: Orchestrator, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It had 127.0.0.1 until a controller had created the endpoints of the API."""
    missing = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/missing"
    monkeypatch.setattr("decube.cli.agent.nodes._API_ENDPOINT_SLICE_PATH", missing)
    done = logged_in(server, "cluster-admin")("nodes", "token", "create")
    assert f"--server {server.kubernetes_address} " in done.stdout, done.stderr


@pytest.mark.slow  # a server of its own
def test_all_interfaces_include_ipv6_on_a_machine_without_ipv4(tmp_path: Path) -> None:
    with closing(LoopbackOnly()) as network, network.entered():
        shell(
            "ip link add eth0 up type veth peer name peer0; ip link set peer0 up;"
            "ip address add fd00::1/64 dev eth0 nodad; echo 1 > /proc/sys/net/ipv6/bindv6only"
        )
        with Orchestrator(tmp_path, "0.0.0.0") as server:  # noqa: S104 - in its own network
            server.ensure_started()
            port = int(server.kubernetes_address.rpartition(":")[2])
            socket.create_connection(("fd00::1", port)).close()
            assert is_accepted(server.kubeconfig)
            assert "the cluster has only IPv4" in server.log.read_text()


def test_a_new_address_of_the_machine_is_added(server: Orchestrator) -> None:
    assert not has_name(server, "172.30.0.2")
    subprocess.run(["ip", "address", "add", "172.30.0.2", "dev", "lo"], check=True)
    wait_until(lambda: has_name(server, "172.30.0.2"), "the certificate has the address")


def test_a_node_follows_its_server_to_a_new_address(server: Orchestrator, tmp_path: Path) -> None:
    """With a valid certificate, the agent ignored `--server` after a restore on a new machine."""
    file, token = tmp_path / "kubeconfig", new_token(server)
    asyncio.run(join_cluster(server.kubernetes_address, token, "moved", file, CLOCK.now()))
    # `kubectl config` writes YAML, which the agent rejected if its command had a token.
    content = json.loads(file.read_text())
    content["clusters"][0]["cluster"]["server"] = "https://127.0.0.1:1"
    file.write_text(yaml.safe_dump(content))
    certificate = read_client_certificate(file)
    asyncio.run(join_cluster(server.kubernetes_address, token, "moved", file, CLOCK.now()))
    set_kubeconfig_server_address(server.kubernetes_address, "moved", file)
    assert is_accepted(file)
    assert read_client_certificate(file) == certificate


def test_a_failing_renewal_is_a_condition_of_the_node(server: Orchestrator, tmp_path: Path) -> None:
    """It was only logged, until the certificate expired a month later."""
    file, problems = tmp_path / "kubeconfig", NodeProblemTracker()
    asyncio.run(
        join_cluster(server.kubernetes_address, new_token(server), "due", file, CLOCK.now())
    )
    clock = ManualClock(CLOCK.now() + timedelta(days=70))
    set_kubeconfig_server_address("127.0.0.1:1", "due", file)
    manager = ClientCertificateManager(load_client_config(file), file, clock, node="due")

    async def fail_to_renew() -> None:
        async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
            running = tasks.create_task(manager.run(problems))
            await problems.changed.wait()
            running.cancel()

    asyncio.run(fail_to_renew())
    condition = problems.build_node_conditions()[0]
    assert (condition["status"], condition["reason"]) == ("True", "CertificateRenewalFailed")
    assert "127.0.0.1:1" in condition["message"]


def test_a_node_with_an_expired_certificate_rejoins(server: Orchestrator, tmp_path: Path) -> None:
    """The agent ignored the new token, and the server rejected the name of an existing node."""
    file, token = tmp_path / "kubeconfig", new_token(server)
    first = joined(server, token, file)
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "one"}}
    server.kubectl("create", "-f", "-", given=json.dumps(node))
    assert joined(server, token, file) == first
    second = joined(server, token, file, days_later=100)
    assert second != first
    assert certificate_info(read_certificates(second)[0]).subject.count("system:node:one") == 1
    assert is_accepted(file)

    # The certificate alone, which is not secret, does not prove to be that node.
    with pytest.raises(AlreadyExists):
        joined(server, token, tmp_path / "another machine")
    other = tmp_path / "other"
    asyncio.run(join_cluster(server.kubernetes_address, token, "two", other, CLOCK.now()))
    with pytest.raises(AlreadyExists):
        joined(server, token, other, days_later=100)
    stolen = json.loads(other.read_text())
    own = json.loads(file.read_text())["users"][0]["user"]
    stolen["users"][0]["user"]["client-certificate-data"] = own["client-certificate-data"]
    other.write_text(json.dumps(stolen))
    with pytest.raises(AlreadyExists):
        joined(server, token, other, days_later=100)

    foreign = f"{token.rpartition('.')[0]}.{'0' * 64}"
    with pytest.raises(Conflict, match="a node of another cluster"):
        asyncio.run(join_cluster("127.0.0.1:1", foreign, "one", file, CLOCK.now()))
