"""A stand-in for a TiKV cluster, which speaks the real protocol (`tools/peers/tikv`)."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

from tests.support.node import NodeProcess
from tests.support.peers import peer

if TYPE_CHECKING:
    from pathlib import Path
    from types import TracebackType
    from typing import Self


class TikvStandIn:
    """Runs the stand-in in a `with` block. `control.go` lists its commands.

    `addresses` are those of its placement driver, one for each network.
    """

    addresses: list[str]

    def __init__(self, networks: int = 1, *, journal: bool = False) -> None:
        self._options = [f"-networks={networks}", f"-journal={str(journal).lower()}"]

    @property
    def address(self) -> str:
        """The address in the first network."""
        return self.addresses[0]

    def __enter__(self) -> Self:
        self._process = subprocess.Popen(
            [peer("tikv"), *self._options],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        self.addresses = self._read().split()
        return self

    def control(self, command: str) -> str:
        """Execute a command and return the response."""
        assert self._process.stdin is not None
        self._process.stdin.write(f"{command}\n")
        self._process.stdin.flush()
        response = self._read()
        assert not response.startswith("error"), f"{command}: {response}"
        return response

    def _read(self) -> str:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        assert line, "the stand-in for TiKV has ended"
        return line.strip()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._process.kill()
        self._process.communicate()


class TikvNode(NodeProcess):
    """`decube up` with its data in a cluster."""

    def __init__(self, directory: Path, cluster_address: str, **settings: str) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        backend = {"DECUBE_STORE_BACKEND": "tikv", "DECUBE_STORE_ENDPOINTS": cluster_address}
        super().__init__(directory, **backend, **settings)
