"""The etcd port of a real etcd or of DeCube, with TLS and users, for programs that use etcd."""

from __future__ import annotations

import ssl
import subprocess
from typing import TYPE_CHECKING, Final

from tests.support.access.tls_node import TlsNode
from tests.support.node import EtcdProcess, ServerProcess
from tests.support.peers import peer

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.access.certificates import TestCa

_ROOT: Final = "root:root's own"
# Programs give up when a login takes long, as on a busy machine.
_COST: Final = 4


class SecuredPort:
    """A server that rejects plain text and requests without a user."""

    def __init__(self, kind: str, directory: Path, ca: TestCa) -> None:
        make = _etcd if kind == "etcd" else _decube
        self.server = make(directory, ca)
        self.server.ready_url = f"https://{self.server.etcd_address}/health"
        self.server.tls = ssl.create_default_context(cafile=ca.ca_file)
        self.address = self.server.etcd_address
        self.ca_file = ca.ca_file

    def open(self) -> None:
        """Start the server and enable its users."""
        self._start()
        self._etcdctl("user", "add", _ROOT)
        self._etcdctl("user", "grant-role", "root", "root")
        self._etcdctl("auth", "enable")

    def restart(self) -> None:
        """Kill the server and start it again, which also ends the sessions of its users."""
        self.server.kill()
        self._start()

    def _start(self) -> None:
        """Start the server and wait for its etcd port, which opens long before DeCube's others.

        Go's clients wait longer after each failed try to reconnect.
        """
        self.server.start()
        ServerProcess.wait_until_ready(self.server)

    def add_user(self, name: str, prefix: str) -> str:
        """Add a user who can only use keys with this prefix; return the password."""
        password = f"{name}-secret"
        self.etcdctl("role", "add", name)
        self.etcdctl("role", "grant-permission", name, "readwrite", prefix, "--prefix")
        self.etcdctl("user", "add", f"{name}:{password}")
        self.etcdctl("user", "grant-role", name, name)
        return password

    def etcdctl(self, *command: str) -> str:
        """Run etcdctl as root and return its output."""
        return self._etcdctl("--user", _ROOT, *command)

    def _etcdctl(self, *command: str) -> str:
        line = [
            peer("etcdctl"),
            f"--endpoints=https://{self.address}",
            f"--cacert={self.ca_file}",
            "--dial-timeout=60s",
            "--command-timeout=60s",
            *command,
        ]
        done = subprocess.run(line, capture_output=True, text=True, check=False, timeout=60)
        assert done.returncode == 0, f"etcdctl {' '.join(command)}: {done.stderr}"
        return done.stdout


def _etcd(directory: Path, ca: TestCa) -> EtcdProcess:
    pair = ca.issue("etcd")
    process = EtcdProcess(
        directory,
        f"--cert-file={pair.cert_file}",
        f"--key-file={pair.key_file}",
        "--unsafe-no-fsync",
        f"--bcrypt-cost={_COST}",
    )
    url = f"https://{process.etcd_address}"
    process.command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    return process


def _decube(directory: Path, ca: TestCa) -> TlsNode:
    return TlsNode(directory, ca, ca.issue("decube"), DECUBE_ETCD_BCRYPT_COST=str(_COST))
