"""Discovers machines from a list of addresses, in a file or in the output of a command."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from decube.etcd_clusters.discovery.addresses import LIST_BYTES_MAX, read_list
from decube.etcd_clusters.process.child_process import run
from decube.kit.errors import Invalid, Unavailable, system_reason
from decube.kit.tasks import run_in_network_thread

if TYPE_CHECKING:
    from collections.abc import Mapping


class AddressFile:
    """Discovers machines from a file with one address per line, which is read on each lookup."""

    def __init__(self, path: str, port: int) -> None:
        self._path = Path(path)
        self._port = port

    async def find(self) -> tuple[str, ...]:
        """Return the addresses in the file."""
        try:
            # The file may be on a network file system.
            content = await run_in_network_thread(self._read_address_file)
        except OSError as error:
            raise Unavailable(f"cannot read {self._path}: {system_reason(error)}") from error
        return read_list(content, self._port, str(self._path))

    def _read_address_file(self) -> bytes:
        with self._path.open("rb") as file:
            return file.read(LIST_BYTES_MAX + 1)


class AddressCommand:
    """Discovers machines by running a command that prints one address per line."""

    def __init__(self, command: tuple[str, ...], port: int, environment: Mapping[str, str]) -> None:
        self._command = command
        self._port = port
        self._environment = environment

    async def find(self) -> tuple[str, ...]:
        """Run the program and return the addresses that it prints."""
        name = self._command[0]
        try:
            result = await run(self._command, self._environment, output_bytes_max=LIST_BYTES_MAX)
        except (OSError, ValueError) as error:
            reason = system_reason(error) if isinstance(error, OSError) else str(error)
            raise Invalid(f"cannot run {name}: {reason}", field="discovery.command") from error
        if result.exit_code and len(result.output) <= LIST_BYTES_MAX:
            reason = f": {result.reason}" if result.reason else ""
            raise Unavailable(f"{name} failed with exit code {result.exit_code}{reason}")
        return read_list(result.output, self._port, f"the output of {name}")
