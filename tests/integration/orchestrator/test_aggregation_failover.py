"""An extension server stays reachable through each server of a cluster, also after faults."""

from __future__ import annotations

import asyncio
import base64
import json
import shutil
import socket
import ssl
import subprocess
import threading
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

import httpx2
import pytest
from tests.support.cli import InnerCli
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.node import QuickEtcd
from tests.support.orchestrator.extension_server import BASE, GROUP, FakeExtensionServer
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

from decube.keyring.sources import SECRET_FILE

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
ADDRESS = "172.30.0.1"
"""An address of `lo` in the test's own network: servers send nothing to 127.0.0.1."""
FLUNDER = f"{BASE}/namespaces/default/flunders/a"
READER = "system:serviceaccount:default:reader"
WAIT_S = 180
SLICE = f"""
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: api, labels: {{kubernetes.io/service-name: api}}}}
addressType: IPv4
endpoints: [{{addresses: [{ADDRESS}]}}]
ports: [{{name: "", port: 443}}]
"""
OBJECTS = f"""
{{apiVersion: v1, kind: Service, metadata: {{name: api}}, spec: {{ports: [{{port: 443}}]}}}}
---
{{apiVersion: v1, kind: ServiceAccount, metadata: {{name: reader}}}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{name: reader}}
rules: [{{apiGroups: [{GROUP}], resources: [flunders], verbs: [get]}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{name: reader}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}}
subjects: [{{kind: ServiceAccount, name: reader, namespace: default}}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {{name: v1.{GROUP}}}
spec:
  group: {GROUP}
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  service: {{namespace: default, name: api}}
  caBundle: CA_BUNDLE
---{SLICE}"""


@contextmanager
def listening(extension: FakeExtensionServer) -> Iterator[None]:
    """Serve on port 443 of `ADDRESS`, in a thread."""
    subprocess.run(["ip", "address", "add", ADDRESS, "dev", "lo"], check=True)
    with socket.create_server((ADDRESS, 443)) as listener, asyncio.Runner() as runner:
        loop = runner.get_loop()
        serving = loop.create_task(extension.serve_listener(listener))
        thread = threading.Thread(target=loop.run_until_complete, args=(asyncio.wait([serving]),))
        thread.start()
        try:
            yield
        finally:
            loop.call_soon_threadsafe(serving.cancel)
            thread.join()


def decube(server: Orchestrator, *arguments: str, token: str = "") -> str:
    environment = {
        "DECUBE_ADDRESS": server.rest_address,
        "DECUBE_NODE_DATA_DIR": str(server.directory / "data"),
        "XDG_CONFIG_HOME": str(server.directory / "config"),
        **({"DECUBE_TOKEN": token} if token else {}),
    }
    reason = "the owner rotates the cluster secret, and restores from the servers' files"
    done = InnerCli(environment, reason=reason)(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


def new_server(directory: Path, etcd: QuickEtcd, secret: Path) -> Orchestrator:
    (directory / "data").mkdir(parents=True)
    shutil.copy(secret, directory / "data" / SECRET_FILE)
    return Orchestrator(
        directory,
        DECUBE_STORE_BACKEND="etcd",
        DECUBE_STORE_ENDPOINTS=etcd.etcd_address,
        DECUBE_SNAPSHOT_LOCATION=str(directory.parent / "backups"),
    )


def check_requests(servers: list[Orchestrator], extension: FakeExtensionServer, token: str) -> None:
    """Check that each server passes on a GET under the reader's name, and denies a DELETE."""
    for server in servers:

        def status(method: str, server: Orchestrator = server) -> int:
            url = f"https://{server.kubernetes_address}{FLUNDER}"
            trust = ssl.create_default_context(cafile=server.kubeconfig.with_name("ca.crt"))
            headers = {"Authorization": f"Bearer {token}"}
            return httpx2.request(
                method, url, headers=headers, verify=trust, timeout=60
            ).status_code

        extension.received.clear()
        wait_until(lambda: status("GET") == 200, f"{server.directory.name} passes it on", WAIT_S)
        assert status("DELETE") == 403
        passed = [each for each in extension.received if each.target == FLUNDER]
        assert [(each.method, dict(each.headers)["x-remote-user"]) for each in passed] == [
            ("GET", READER)
        ]


def check_availability_is_updated(server: Orchestrator) -> None:
    wait = ("wait", f"apiservice/v1.{GROUP}", "--timeout=55s")
    server.kubectl("delete", "endpointslice", "api")
    server.kubectl(*wait, "--for=condition=Available=False")
    server.kubectl("create", "-f", "-", given=SLICE)
    server.kubectl(*wait, "--for=condition=Available")


def test_after_a_failover_a_rotation_and_a_restore(tmp_path: Path) -> None:
    """The extension server reads the front proxy's CA only once, and must keep trusting it."""
    extension, network, secret = FakeExtensionServer(tmp_path), LoopbackOnly(), tmp_path / "secret"
    extension.put("a")
    secret.write_text("s" * 40)
    secret.chmod(0o600)
    with ExitStack() as stack:
        stack.callback(network.close)
        stack.enter_context(network.entered())
        stack.enter_context(listening(extension))
        etcd = stack.enter_context(QuickEtcd(tmp_path))
        etcd.ensure_started()
        servers = [stack.enter_context(new_server(tmp_path / name, etcd, secret)) for name in "abc"]
        for server in servers:
            server.ensure_started()
        leader, second, third = servers
        decube(leader, "access", "init", "--yes")
        admin = decube(leader, "access", "tokens", "create", "ann", "--group", "system:masters")
        published = ("-n=kube-system", "configmap/extension-apiserver-authentication")
        second.kubectl("wait", "--for=create", *published)
        settings = json.loads(second.kubectl("get", *published, "-o=json"))["data"]
        extension.tls.load_verify_locations(cadata=settings["requestheader-client-ca-file"])
        bundle = base64.b64encode(extension.ca.ca_file.read_bytes()).decode()
        second.kubectl("create", "-f", "-", given=OBJECTS.replace("CA_BUNDLE", bundle))
        token = third.kubectl("create", "token", "reader").strip()
        check_requests(servers, extension, token)

        assert leader.get_from_rest_port("/health").json()["is_leader"]
        leader.kill()
        check_requests([second, third], extension, token)
        check_availability_is_updated(third)

        decube(second, "cluster-secret", "rotate")
        shutil.copy(second.directory / "data" / SECRET_FILE, secret)
        for server in (leader, third):
            shutil.copy(secret, server.directory / "data" / SECRET_FILE)
        leader.ensure_started()
        check_requests(servers, extension, token)

        decube(second, "snapshots", "create", "backup", token=admin)
        for process in (*servers, etcd):
            process.kill()
        (tmp_path / "new").mkdir()
        empty = stack.enter_context(QuickEtcd(tmp_path / "new"))
        empty.ensure_started()
        source = ("--from", str(tmp_path / "backups"), "--secret-file", str(secret))
        decube(second, "snapshots", "restore", *source, "--to-endpoint", empty.etcd_address)
        restored = [
            stack.enter_context(new_server(tmp_path / name, empty, secret)) for name in "de"
        ]
        for server in restored:
            server.ensure_started()
        check_requests(restored, extension, token)
        check_availability_is_updated(restored[1])
