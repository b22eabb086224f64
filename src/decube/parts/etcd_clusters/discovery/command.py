"""Machines from the output of a program, for clouds and inventories without a method here."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Invalid, Unavailable, system_reason
from decube.parts.etcd_clusters.discovery.addresses import LIST_BYTES_MAX, read_list
from decube.parts.etcd_clusters.discovery.child_process import run

if TYPE_CHECKING:
    from collections.abc import Mapping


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
