"""A real Kubernetes control plane without nodes, to compare the orchestrator with.

It listens on loopback. `make kubernetes` installs its programs.
"""

from __future__ import annotations

import json
import shutil
import ssl
from typing import TYPE_CHECKING, Any, Final

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from tools.ports import free_port
from tools.servers import ROOT, EtcdProcess, NodeProcess, ServerProcess

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path
    from typing import Self

PROGRAMS: Final = ROOT / "tools" / "peers" / "kubernetes" / "bin"
_TOKEN: Final = "of-the-administrator"  # noqa: S105 - of a cluster that ends with the program
# The address of the API server in the Service `default/kubernetes`, which cannot be on loopback. It
# is from a range for examples, so no machine has it.
_ADVERTISED: Final = "192.0.2.1"

_UNLIMITED: Final = ("--kube-api-qps=5000", "--kube-api-burst=5000")
"""By default, they measure only how long these programs wait."""


class ControlPlane:
    """kube-apiserver, kube-controller-manager and kube-scheduler on etcd or on `stores`.

    Several stores are members of one cluster, each with its own API server. As a context manager,
    it starts all and kills them at the end of the block.
    """

    def __init__(
        self,
        directory: Path,
        *stores: EtcdProcess | NodeProcess,
        node_timeout: str = "50s",
        features: Sequence[str] = (),
    ) -> None:
        """`features` are alpha feature gates to enable, together with the alpha APIs."""
        gates = [f"--feature-gates={name}=true" for name in features]
        api_options = [*gates, "--runtime-config=api/alpha=true"] if gates else []
        stores = stores or (EtcdProcess(directory),)
        self.kubeconfigs = [directory / f"kubeconfig{n or ''}" for n in range(len(stores))]
        self.kubeconfig = self.kubeconfigs[0]
        _write_credentials(directory)
        accounts, certificates = directory / "accounts.key", directory / "certificates"
        self._servers = (
            *stores,
            *(
                _api_server(kubeconfig, store, *api_options)
                for kubeconfig, store in zip(self.kubeconfigs, stores, strict=True)
            ),
            _Program(
                directory,
                "kube-controller-manager",
                free_port(),
                f"--kubeconfig={self.kubeconfig}",
                "--leader-elect=false",
                f"--node-monitor-grace-period={node_timeout}",
                f"--service-account-private-key-file={accounts}",
                f"--root-ca-file={certificates}/kube-apiserver/apiserver.crt",
                *gates,
                *_UNLIMITED,
            ),
            _Program(
                directory,
                "kube-scheduler",
                free_port(),
                f"--kubeconfig={self.kubeconfig}",
                "--leader-elect=false",
                *gates,
                *_UNLIMITED,
            ),
        )

    @property
    def pids(self) -> list[int]:
        """The processes, with that of etcd."""
        return [server.pid for server in self._servers]

    def __enter__(self) -> Self:
        try:
            for server in self._servers:
                server.ensure_started()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for server in reversed(self._servers):
            server.kill()


class _Program(ServerProcess):
    """One of Kubernetes' programs, with a certificate that it signs itself."""

    def __init__(self, directory: Path, name: str, port: int, *options: str) -> None:
        command = [
            shutil.which(PROGRAMS / name) or name,
            "--bind-address=127.0.0.1",
            f"--secure-port={port}",
            f"--cert-dir={directory}/certificates/{name}",
            *options,
        ]
        super().__init__(command, f"https://127.0.0.1:{port}/healthz", directory / f"{name}.log")
        # Each poll is a TLS handshake, and a start takes seconds.
        self.poll_interval_s = 0.05
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE


def _api_server(kubeconfig: Path, store: EtcdProcess | NodeProcess, *options: str) -> _Program:
    """Return a kube-apiserver on a free port, and write its kubeconfig."""
    directory, port = kubeconfig.parent, free_port()
    kubeconfig.write_text(json.dumps(_kubeconfig(f"https://127.0.0.1:{port}")))
    return _Program(
        directory,
        "kube-apiserver",
        port,
        f"--etcd-servers=http://{store.etcd_address}",
        f"--advertise-address={_ADVERTISED}",
        f"--token-auth-file={directory}/tokens",
        "--authorization-mode=RBAC",
        "--allow-privileged",
        "--service-cluster-ip-range=10.96.0.0/16",
        "--service-account-issuer=https://kubernetes.default.svc",
        f"--service-account-signing-key-file={directory}/accounts.key",
        f"--service-account-key-file={directory}/accounts.key",
        *options,
    )


def _write_credentials(directory: Path) -> None:
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    encoding, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    pem = key.private_bytes(encoding, form, serialization.NoEncryption())
    (directory / "accounts.key").write_bytes(pem)
    (directory / "tokens").write_text(f"{_TOKEN},admin,admin,system:masters\n")


def _kubeconfig(server: str) -> dict[str, Any]:
    cluster = {"server": server, "insecure-skip-tls-verify": True}
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "one",
        "contexts": [{"name": "one", "context": {"cluster": "one", "user": "one"}}],
        "clusters": [{"name": "one", "cluster": cluster}],
        "users": [{"name": "one", "user": {"token": _TOKEN}}],
    }
