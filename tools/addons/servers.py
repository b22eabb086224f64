"""A real kube-apiserver, and DeCube's stand-in for it with the same flags."""

from __future__ import annotations

import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from tests.support.orchestrator.api_servers import NEWER_FEATURE_FLAGS, RealApiServer
from tests.support.orchestrator.comparison import ApiComparison

from tools.servers import DECUBE

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.orchestrator.api_servers import RawResponse, Request

    from decube.kube.metadata import Object

_FLAGS: Final = (
    "--advertise-address=192.0.2.1",  # There is no default route to take it from.
    "--allow-privileged",
    "--service-cluster-ip-range=10.96.0.0/16",
)
_TIMEOUT_S: Final = 300


class _StandIn(RealApiServer):
    """The programs of `decube dev envtest-assets`, in place of etcd and kube-apiserver."""

    def __init__(self, directory: Path, *flags: str) -> None:
        assets = directory / "assets"
        subprocess.check_output([DECUBE, "dev", "envtest-assets", assets])
        super().__init__(directory, *flags, disabled_plugins="")
        self._etcd.command[0] = str(assets / "etcd")
        self.command[0] = str(assets / "kube-apiserver")


class _AsyncClient:
    """Has the method with which a comparison sends requests to DeCube."""

    def __init__(self, server: RealApiServer) -> None:
        self._server = server

    async def exchange(self, request: Request) -> RawResponse:
        return self._server.exchange(request)


@contextmanager
def compared_servers(directory: Path) -> Iterator[ApiComparison]:
    """Run both servers with their files in `directory`, and yield their comparison."""
    with RealApiServer(directory, *_FLAGS, *NEWER_FEATURE_FLAGS, disabled_plugins="") as real:
        real.connection.timeout = _TIMEOUT_S
        real.ensure_started()
        # Only the real one generates a certificate.
        with _StandIn(directory / "decube", *_FLAGS, f"--cert-dir={directory}/certificates") as own:
            own.connection.timeout = _TIMEOUT_S
            own.ensure_started()
            comparison = ApiComparison(real, _AsyncClient(own))
            comparison.mask = _sort_crd_conditions
            yield comparison


def _sort_crd_conditions(body: Object) -> Object:
    """Sort the conditions of a CRD, which several controllers of the real server add."""
    if body.get("kind") == "CustomResourceDefinition":
        (body["status"]["conditions"] or []).sort(key=lambda condition: condition["type"])
    return body
