"""The stand-ins of `decube dev envtest-assets` work when they are started as envtest does it."""

from __future__ import annotations

import base64
import json
import re
import ssl
import subprocess
import sys
from contextlib import contextmanager
from http.client import HTTPSConnection
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.cli import InnerCli
from tests.support.waiting import wait_until
from tools.ports import free_port
from tools.servers import ServerProcess

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

DEFAULT = "/api/v1/namespaces/default"
POD = {"metadata": {"name": "a"}, "spec": {"containers": [{"name": "a", "image": "a"}]}}


class Environment:
    """The stand-in for etcd, and what envtest prepares for its API servers."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.assets = directory / "assets"
        cli = InnerCli(reason="it needs no server")
        assert cli("dev", "envtest-assets", str(self.assets)).stdout == f"{self.assets}\n"
        self.ca = TestCa(directory)
        self.serving = self.ca.issue("serving")
        self.etcd_url = f"http://127.0.0.1:{free_port()}"
        command = [f"{self.assets}/etcd", f"--listen-client-urls={self.etcd_url}"]
        command.append(f"--data-dir={directory}/k8s_test_framework_1")
        self.etcd = ServerProcess(command, f"{self.etcd_url}/health", directory / "etcd.log")
        self.port = free_port()

    def new_api_server(self, *flags: str) -> ServerProcess:
        command = [
            f"{self.assets}/kube-apiserver",
            "--authorization-mode=RBAC",
            f"--client-ca-file={self.ca.ca_file}",
            f"--etcd-servers={self.etcd_url}",
            f"--secure-port={self.port}",
            "--service-account-issuer=https://issuer.example",
            f"--service-account-signing-key-file={self.serving.key_file}",
            f"--tls-cert-file={self.serving.cert_file}",
            f"--tls-private-key-file={self.serving.key_file}",
            *flags,
        ]
        url = f"https://127.0.0.1:{self.port}/healthz"
        server = ServerProcess(command, url, self.directory / "kube-apiserver.log")
        server.tls = ssl.create_default_context(cafile=self.ca.ca_file)
        return server

    @contextmanager
    def api_server(self, *flags: str) -> Iterator[ServerProcess]:
        with self.new_api_server(*flags) as server:
            server.ensure_started()
            yield server
            assert server.stop() == 0

    def request(
        self, line: str, body: object = None, *, group: str = "system:masters", token: str = ""
    ) -> tuple[int, Any]:
        """Send a request as a member of a group, with a token, or anonymously."""
        context = ssl.create_default_context(cafile=self.ca.ca_file)
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = f"Bearer {token}"
        elif group:
            pair = self.ca.issue("user", groups=(group,))
            context.load_cert_chain(pair.cert_file, pair.key_file)
        connection = HTTPSConnection("127.0.0.1", self.port, context=context, timeout=60)
        try:
            connection.request(*line.split(), body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, json.load(response)
        finally:
            connection.close()

    def names(self, path: str) -> list[str]:
        return [item["metadata"]["name"] for item in self.request(f"GET {path}")[1]["items"]]


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Environment]:
    environment = Environment(tmp_path_factory.mktemp("envtest"))
    with environment.etcd:
        environment.etcd.ensure_started()
        yield environment
        assert environment.etcd.stop() == 0
    assert "Traceback" not in environment.etcd.log.read_text()


def test_controllers_run_only_on_request_and_objects_survive_restarts(
    environment: Environment,
) -> None:
    request, names = environment.request, environment.names
    with environment.api_server("--disable-admission-plugins=ServiceAccount,TaintNodesByCondition"):
        assert names("/api/v1/services") == ["kubernetes"]
        assert "serviceAccountName" not in request(f"POST {DEFAULT}/pods", POD)[1]["spec"]
        assert not request("POST /api/v1/nodes", {"metadata": {"name": "a"}})[1]["spec"]
        request("POST /api/v1/namespaces", {"metadata": {"name": "deleted"}})
        assert request("DELETE /api/v1/namespaces/deleted")[1]["status"]["phase"] == "Terminating"
        wait_until(lambda: names("/api/v1/configmaps"), "the client CA is published")
        [trust] = request("GET /api/v1/configmaps")[1]["items"]
        assert trust["data"]["client-ca-file"] == environment.ca.ca_file.read_text()
        assert request(f"GET {DEFAULT}/pods", group="developers")[0] == 403
    with environment.api_server("--controllers=namespace-controller"):
        wait_until(lambda: "deleted" not in names("/api/v1/namespaces"), "the namespace is gone")
        assert names(f"{DEFAULT}/pods") == ["a"]
        assert "default" not in names(f"{DEFAULT}/serviceaccounts")


def test_the_flags_of_authentication_and_authorization_are_honoured(
    environment: Environment, tmp_path: Path
) -> None:
    request = environment.request
    (tmp_path / "tokens").write_text('static,ann,1,"a,b"\n')
    flags = (f"--token-auth-file={tmp_path}/tokens", "--authorization-mode=AlwaysAllow", "--v=4")
    with environment.api_server(*flags) as server:
        assert "--v=4 has no effect" in server.last_output()
        assert request(f"GET {DEFAULT}/pods", token="static")[0] == 200  # noqa: S106
        assert request(f"GET {DEFAULT}/pods", group="")[0] == 401
        request(f"POST {DEFAULT}/serviceaccounts", {"metadata": {"name": "a"}})
        token = request(f"POST {DEFAULT}/serviceaccounts/a/token", {"spec": {}})[1]["status"][
            "token"
        ]
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
        assert [claims["iss"]] == claims["aud"] == ["https://issuer.example"]
        assert request(f"GET {DEFAULT}/pods", token=token)[0] == 200


def test_an_api_server_that_cannot_start_says_why(environment: Environment) -> None:
    command = environment.new_api_server("--client-ca-file=/missing").command
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode
    assert "--client-ca-file: cannot read /missing" in done.stderr


def test_the_help_does_not_make_envtest_pass_other_flags(environment: Environment) -> None:
    for program in ("etcd", "kube-apiserver"):
        text = subprocess.check_output([environment.assets / program, "--help"], text=True)
        assert not re.search(r"(?m)^\s*--(insecure-port|unsafe-no-fsync)", text)


def test_real_programs_are_not_overwritten(tmp_path: Path) -> None:
    (tmp_path / "etcd").write_text("real")
    done = InnerCli(reason="it needs no server")("dev", "envtest-assets", str(tmp_path))
    assert "another program" in done.stderr
    assert [file.name for file in tmp_path.iterdir()] == ["etcd"]


def test_an_unknown_controller_is_rejected(tmp_path: Path) -> None:
    cli = InnerCli(reason="it needs no server")
    done = cli("dev", "envtest-assets", str(tmp_path), "--controller", "gc")
    assert "garbage-collector-controller" in done.stderr
    assert not any(tmp_path.iterdir())


def test_the_api_server_does_not_import_what_it_does_not_need() -> None:
    """Imports are most of the start, which must take a third of kube-apiserver's."""
    program = "import sys, decube.daemon.envtest.api_server; print(*sys.modules)"
    modules = set(subprocess.check_output([sys.executable, "-c", program], text=True).split())
    controllers = "decube.controllers.manager"
    assert not modules & {"grpc", "litestar", "numpy", "yaml", controllers}
