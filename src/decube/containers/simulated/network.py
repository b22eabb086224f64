"""The network of simulated pods: CNI plugins give each an address, as with a real runtime."""

from __future__ import annotations

import asyncio
import json
import os
from asyncio.subprocess import PIPE
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.kit.errors import Unavailable
from decube.kit.memory_files import memory_file
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

_PLUGINS: Final = ("/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni")


class CniNetwork:
    """Calls the plugins of the first configuration in a directory, which can change."""

    def __init__(self, directory: Path, plugins: Sequence[str] = _PLUGINS) -> None:
        self._plugins = plugins
        self._directory = directory

    def problem(self) -> str:
        """Return why pods cannot have a network, "" if they can."""
        return "" if self._files() else f"no network configuration in {self._directory}"

    def _files(self) -> list[Path]:
        found = self._directory.glob("*") if self._directory.is_dir() else ()
        return sorted(path for path in found if path.suffix in (".conflist", ".conf", ".json"))

    async def add(self, pod_id: str, place: str, ports: Iterable[pb.PortMapping]) -> list[str]:
        """Connect the network namespace at a place. Return its addresses. Raises `Unavailable`."""
        if problem := self.problem():
            raise Unavailable(f"cni plugin not initialized: {problem}")
        result: dict[str, Any] = {}
        for settings in self._settings(ports):
            given = _with_result(settings, result)
            result = await _call("ADD", pod_id, place, given, self._plugins) or result
        return [one["address"].partition("/")[0] for one in result.get("ips", ())]

    async def remove(self, pod_id: str, place: str, ports: Iterable[pb.PortMapping]) -> None:
        """Free the addresses of a pod. Raises `Unavailable`."""
        if not self.problem():
            for settings in reversed(self._settings(ports)):
                await _call("DEL", pod_id, place, settings, self._plugins)

    def _settings(self, ports: Iterable[pb.PortMapping]) -> list[dict[str, Any]]:
        """Return what each plugin is given."""
        found = json.loads(self._files()[0].read_text())
        mappings = [
            {
                "hostPort": one.host_port,
                "containerPort": one.container_port,
                "protocol": pb.Protocol.Name(one.protocol).lower(),
                "hostIP": one.host_ip,
            }
            for one in ports
            if one.host_port
        ]
        shared = {name: found[name] for name in ("cniVersion", "name") if name in found}
        return [
            {**plugin, **shared, "runtimeConfig": {"portMappings": mappings}}
            if plugin.get("capabilities", {}).get("portMappings")
            else {**plugin, **shared}
            for plugin in found.get("plugins", (found,))
        ]


def _with_result(settings: dict[str, Any], result: dict[str, Any]) -> dict[str, Any]:
    return {**settings, "prevResult": result} if result else settings


async def _call(
    command: str, pod_id: str, place: str, settings: dict[str, Any], places: Sequence[str]
) -> dict[str, Any]:
    """Run a plugin, and return its result. Raises `Unavailable` with its reason."""
    name = settings["type"]
    program = next((path for one in places if (path := Path(one, name)).exists()), Path(name))
    variables = {
        "PATH": os.environ.get("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
        "CNI_COMMAND": command,
        "CNI_CONTAINERID": pod_id,
        "CNI_NETNS": place,
        "CNI_IFNAME": "eth0",
        "CNI_PATH": ":".join(places),
    }
    with os.fdopen(memory_file("settings"), "w+b") as given:
        given.write(json.dumps(settings).encode())
        given.seek(0)
        try:
            process = await asyncio.create_subprocess_exec(
                program, stdin=given, stdout=PIPE, stderr=PIPE, env=variables
            )
        except OSError as error:
            raise Unavailable(f"cannot run the CNI plugin {name}: {error.strerror}") from error
    output, problem = await process.communicate()
    if process.returncode:
        try:
            reason = json.loads(output)["msg"]
        except (ValueError, KeyError):
            reason = (output + problem).decode(errors="replace").strip()
            reason = reason or f"exit {process.returncode}"
        raise Unavailable(f'plugin type="{name}" failed: {reason}')
    found: dict[str, Any] = json.loads(output) if output.strip() else {}
    return found
