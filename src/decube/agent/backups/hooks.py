"""Runs the hooks of pods. A hook `after` runs whenever its `before` may have, also after a crash.

It is written to a file before that `before` starts, and stays there until it has run.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec

from decube.agent.runtime.cri_config import CONTAINER_NAME_LABEL, POD_UID_LABEL
from decube.backups.protocol import Hook
from decube.kit.errors import DecubeError
from decube.kit.files import replace_file_durably
from decube.kit.tasks import run_all

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.cri.client import ContainerRuntime

_OUTPUT_LENGTH_MAX: Final = 300
_AFTER_TRIES_MAX: Final = 30


class _PendingHook(msgspec.Struct, frozen=True):
    hook: Hook
    tries: int = 0


class HookRunner:
    """The hooks of one namespace on this node. Its methods raise `OSError`."""

    def __init__(self, runtime: ContainerRuntime, file: Path) -> None:
        self._runtime = runtime
        self._file = file
        self._containers: dict[Hook, str] = {}

    async def run_before(self, hooks: Sequence[Hook]) -> dict[Hook, str]:
        """Run the hooks `before` at the same time, and return the failures."""
        new = [_PendingHook(hook) for hook in hooks if hook.after]
        by_pod = {entry.hook.pod_uid: entry for entry in (*self._load(), *new)}
        await self._save(list(by_pod.values()))

        async def run(hook: Hook) -> str:
            try:
                container = self._containers[hook] = await self._find_container(hook)
                if not container:
                    return f"pod {hook.pod}: its container {hook.container} is not running"
                return await self._execute(hook, container, "before", hook.before)
            except DecubeError as error:
                return f"pod {hook.pod}: cannot run the hook before: {error.message}"

        failures = await run_all(*map(run, hooks))
        return {hook: failure for hook, failure in zip(hooks, failures, strict=True) if failure}

    async def find_restarts(self) -> dict[Hook, str]:
        """Return the hooks whose container has ended, and their pause with it."""
        return {
            hook: f"pod {hook.pod}: its container {hook.container} has ended during the backup"
            for hook, container in self._containers.items()
            if container and container != await self._find_container(hook)
        }

    async def run_after(self) -> list[str]:
        """Run the pending hooks `after`, and return the failures. These hooks stay pending.

        So do those whose container is not running: after a reboot, the pause may be a file.
        """
        failures: list[str] = []
        remaining: list[_PendingHook] = []

        async def run(hook: Hook, tries: int) -> None:
            try:
                if container := await self._find_container(hook):
                    if not (failure := await self._execute(hook, container, "after", hook.after)):
                        return
                    failures.append(failure)
                tries += 1
            except DecubeError as error:  # An outage of the runtime is not the hook's fault.
                failures.append(f"pod {hook.pod}: cannot run the hook after: {error.message}")
            if tries < _AFTER_TRIES_MAX:
                remaining.append(_PendingHook(hook, tries))

        await run_all(*(run(entry.hook, entry.tries) for entry in self._load()))
        await self._save(remaining)
        return failures

    async def _find_container(self, hook: Hook) -> str:
        labels = {POD_UID_LABEL: hook.pod_uid, CONTAINER_NAME_LABEL: hook.container}
        instances = await self._runtime.list_containers(labels)
        return next((instance.id for instance in instances if instance.state == "running"), "")

    async def _execute(self, hook: Hook, container: str, name: str, command: Sequence[str]) -> str:
        if not command:
            return ""
        code, output = await self._runtime.exec_sync(container, command, hook.timeout_s)
        if not code:
            return ""
        text = " ".join(output[-_OUTPUT_LENGTH_MAX:].decode(errors="replace").split())
        failure = f"pod {hook.pod}: the hook {name} has ended with code {code}: {text}"
        return failure.removesuffix(": ")

    def _load(self) -> list[_PendingHook]:
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=list[_PendingHook])
        except FileNotFoundError, msgspec.DecodeError:
            return []

    async def _save(self, pending: list[_PendingHook]) -> None:
        if not pending:
            self._file.unlink(missing_ok=True)
            return
        self._file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        writing = asyncio.ensure_future(
            asyncio.to_thread(replace_file_durably, self._file, msgspec.json.encode(pending))
        )
        try:
            await asyncio.shield(writing)
        finally:
            await asyncio.wait([writing])  # The next reader must not come before it.
