"""Machines from a file that another program writes. It is read for each search."""

from __future__ import annotations

from pathlib import Path

from decube.kit.errors import Unavailable, system_reason
from decube.kit.network_threads import in_network_thread
from decube.parts.etcd_clusters.discovery.addresses import LIST_BYTES_MAX, read_list


class AddressFile:
    """Discovers machines from a file with one address per line, which is read on each lookup."""

    def __init__(self, path: str, port: int) -> None:
        self._path = Path(path)
        self._port = port

    async def find(self) -> tuple[str, ...]:
        """Return the addresses in the file."""
        try:
            # The directory can be on another machine.
            content = await in_network_thread(self._read)
        except OSError as error:
            raise Unavailable(f"cannot read {self._path}: {system_reason(error)}") from error
        return read_list(content, self._port, str(self._path))

    def _read(self) -> bytes:
        with self._path.open("rb") as file:
            return file.read(LIST_BYTES_MAX + 1)
