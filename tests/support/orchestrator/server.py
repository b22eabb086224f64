"""A server with the Kubernetes API, and kubectl for it."""

from __future__ import annotations

import os
import ssl
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import httpx2
from tests.support.tools import require
from tests.support.waiting import WAIT_S_MAX
from tools.ports import free_port
from tools.servers import DECUBE, NodeProcess

from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

# These halve the CPU time of a short command. kubectl parses its catalogue of help texts at each
# start, and the Korean one has only a few headlines. All other output is English in any language.
_QUICK_START: Final = {
    "GOGC": "off",
    "GOMEMLIMIT": "256MiB",
    "GOMAXPROCS": "1",
    "LANG": "ko_KR.UTF-8",
}


class Orchestrator(NodeProcess):
    """`decube up --orchestrator`."""

    def __init__(self, directory: Path, host: str = "127.0.0.1", **settings: str) -> None:
        port = free_port()
        self.kubernetes_address = str(Address(host, port))
        has_virtual_address = "DECUBE_ORCHESTRATOR_VIRTUAL_ADDRESS" in settings
        super().__init__(
            directory,
            DECUBE_ORCHESTRATOR_ADDRESS=f":{port}"
            if has_virtual_address
            else self.kubernetes_address,
            **settings,
        )
        self.command.append("--orchestrator")
        self.kubeconfig = directory / "data" / "kubernetes" / "kubeconfig"

    def kubectl(self, *arguments: str, given: str = "", is_ok: bool = True) -> str:
        """Run kubectl and return its output, with the errors if it is expected to fail."""
        return self.run("kubectl", *arguments, given=given, is_ok=is_ok)

    def run(self, program: str, *arguments: str, given: str = "", is_ok: bool = True) -> str:
        """Run a program of `make kubernetes` as the administrator, like `kubectl`."""
        done = subprocess.run(
            [require(program), *arguments],
            input=given,
            capture_output=True,
            text=True,
            env=self.client_environment() | _QUICK_START,
            timeout=60,
            check=False,
        )
        assert (done.returncode == 0) is is_ok, done.stdout + done.stderr
        return done.stdout if is_ok else done.stdout + done.stderr

    def get_from_rest_port(self, path: str) -> httpx2.Response:
        """Send a request, without the cost of loading the system's CAs."""
        no_cas = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        return httpx2.get(f"http://{self.rest_address}{path}", verify=no_cas, timeout=WAIT_S_MAX)

    def client_environment(self) -> dict[str, str]:
        """Return what a client needs to use this server as its administrator."""
        # Without its file, kubectl would use port 8080 of this machine.
        assert self.kubeconfig.exists()
        return {
            "PATH": os.environ["PATH"],
            "HOME": str(self.directory),
            "KUBECONFIG": str(self.kubeconfig),
        }

    def wait_until_pods_are_scheduled(self) -> None:
        """Wait for that, since a new node has the taint `not-ready` for a moment.

        Meanwhile a deployment cannot inspect its images, so the next one would be another revision.
        """
        pod = ("-n", "kube-system", "pod/first")
        self.kubectl("wait", "-n", "kube-system", "sa/default", "--for=create", "--timeout=50s")
        self.kubectl("run", "first", "--image=first", "-n", "kube-system")
        self.kubectl("wait", *pod, "--for=condition=PodScheduled", "--timeout=50s")
        self.kubectl("delete", *pod, "--force")

    @contextmanager
    def simulated_nodes(self, count: int) -> Iterator[None]:
        """Run `decube simulate nodes` with this server."""
        command = [DECUBE, "simulate", "nodes", f"--count={count}"]
        environment = {**os.environ, "DECUBE_ADDRESS": self.rest_address, "KUBECONFIG": ""}
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as nodes:
            try:
                assert nodes.stdout is not None
                assert f"{count} nodes are ready" in nodes.stdout.readline()
                yield
                nodes.terminate()
                assert nodes.wait(timeout=30) == 0
            finally:
                nodes.kill()
