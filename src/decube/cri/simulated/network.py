"""Calls CNI plugins to connect a network namespace, as a real runtime does for a sandbox."""

from __future__ import annotations

import asyncio
import json
import os
from asyncio.subprocess import PIPE
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.kit.errors import Unavailable
from decube.kit.files import create_memfd
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

_PLUGIN_DIRECTORIES: Final = ("/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni")


class CniNetwork:
    """The first CNI configuration in a directory, which is read again for each call."""

    def __init__(self, directory: Path, plugins: Sequence[str] = _PLUGIN_DIRECTORIES) -> None:
        self._plugins = plugins
        self._directory = directory

    def problem(self) -> str:
        """Return why the network is not ready, "" if it is."""
        return "" if self._list_config_files() else f"no network configuration in {self._directory}"

    def _list_config_files(self) -> list[Path]:
        paths = self._directory.glob("*") if self._directory.is_dir() else ()
        return sorted(path for path in paths if path.suffix in (".conflist", ".conf", ".json"))

    async def add(
        self, sandbox_id: str, netns_path: str, ports: Iterable[pb.PortMapping]
    ) -> list[str]:
        """Run CNI `ADD` for a network namespace and return its IPs. Raises `Unavailable`."""
        if problem := self.problem():
            raise Unavailable(f"cni plugin not initialized: {problem}")
        result: dict[str, Any] = {}
        for config in self._plugin_configs(ports):
            plugin_input = _with_previous_result(config, result)
            result = (
                await _run_cni_plugin("ADD", sandbox_id, netns_path, plugin_input, self._plugins)
                or result
            )
        return [ip["address"].partition("/")[0] for ip in result.get("ips", ())]

    async def remove(
        self, sandbox_id: str, netns_path: str, ports: Iterable[pb.PortMapping]
    ) -> None:
        """Run CNI `DEL`, which releases the IPs. Raises `Unavailable`."""
        if not self.problem():
            for config in reversed(self._plugin_configs(ports)):
                await _run_cni_plugin("DEL", sandbox_id, netns_path, config, self._plugins)

    def _plugin_configs(self, ports: Iterable[pb.PortMapping]) -> list[dict[str, Any]]:
        """Return the configuration of each plugin in the chain."""
        network = json.loads(self._list_config_files()[0].read_text())
        mappings = [
            {
                "hostPort": port.host_port,
                "containerPort": port.container_port,
                "protocol": pb.Protocol.Name(port.protocol).lower(),
                "hostIP": port.host_ip,
            }
            for port in ports
            if port.host_port
        ]
        shared = {name: network[name] for name in ("cniVersion", "name") if name in network}
        return [
            {**plugin, **shared, "runtimeConfig": {"portMappings": mappings}}
            if plugin.get("capabilities", {}).get("portMappings")
            else {**plugin, **shared}
            for plugin in network.get("plugins", (network,))
        ]


def _with_previous_result(config: dict[str, Any], result: dict[str, Any]) -> dict[str, Any]:
    return {**config, "prevResult": result} if result else config


async def _run_cni_plugin(
    command: str,
    sandbox_id: str,
    netns_path: str,
    config: dict[str, Any],
    directories: Sequence[str],
) -> dict[str, Any]:
    """Run a CNI plugin and return its result. Raises `Unavailable` with its message."""
    name = config["type"]
    program = next(
        (path for directory in directories if (path := Path(directory, name)).exists()), Path(name)
    )
    variables = {
        "PATH": os.environ.get("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
        "CNI_COMMAND": command,
        "CNI_CONTAINERID": sandbox_id,
        "CNI_NETNS": netns_path,
        "CNI_IFNAME": "eth0",
        "CNI_PATH": ":".join(directories),
    }
    with os.fdopen(create_memfd("settings"), "w+b") as stdin:
        stdin.write(json.dumps(config).encode())
        stdin.seek(0)
        try:
            process = await asyncio.create_subprocess_exec(
                program, stdin=stdin, stdout=PIPE, stderr=PIPE, env=variables
            )
        except OSError as error:
            raise Unavailable(f"cannot run the CNI plugin {name}: {error.strerror}") from error
    output, stderr = await process.communicate()
    if process.returncode:
        try:
            reason = json.loads(output)["msg"]
        except ValueError, KeyError:
            reason = (output + stderr).decode(errors="replace").strip()
            reason = reason or f"exit {process.returncode}"
        raise Unavailable(f'plugin type="{name}" failed: {reason}')
    result: dict[str, Any] = json.loads(output) if output.strip() else {}
    return result
