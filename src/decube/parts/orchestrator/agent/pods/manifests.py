"""Reads pods from the files of a directory, as kubelet does.

A pod's id is a hash of its file, so an agent that restarts finds its containers again, and a
changed file is another pod.
"""

from __future__ import annotations

from codecs import BOM_UTF8
from typing import TYPE_CHECKING, NamedTuple

import structlog

from decube.kit.errors import Invalid
from decube.kit.text_files import decode

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object

_log = structlog.get_logger("decube.agent")


class _File(NamedTuple):
    """A file with its time and size when it was read, and the last pod that it had."""

    stamp: tuple[int, int]
    pod: Object | None


class Manifests:
    """The pods of a directory. A file that cannot be understood keeps the pod that it had."""

    def __init__(self, directory: Path, node: str, clock: Clock) -> None:
        self.directory = directory
        self._node = node
        self._clock = clock
        self._files: dict[str, _File] = {}

    def read(self) -> dict[str, Object]:
        """Return the pods by their ids. Only files that have changed are read."""
        try:
            self._files = {path.name: self._read(path) for path in self._paths()}
        except OSError as error:
            _log.warning("the static pods cannot be read", error=str(error))
        pods = (file.pod for file in self._files.values() if file.pod is not None)
        return {pod["metadata"]["uid"]: pod for pod in pods}

    def _paths(self) -> list[Path]:
        """Return the files, without hidden ones: editors write those. Raises `OSError`."""
        if not self.directory.exists():
            return []
        found = (path for path in self.directory.iterdir() if not path.name.startswith("."))
        return sorted(path for path in found if path.is_file())

    def _read(self, path: Path) -> _File:
        """Return a file as it is now. Raises `OSError`."""
        state, before = path.stat(), self._files.get(path.name, _File((0, 0), None))
        stamp = (state.st_mtime_ns, state.st_size)
        if stamp == before.stamp:
            return before
        # Few machines have such files, and this needs memory.
        from decube.parts.orchestrator.agent.pods.manifest import static_pod  # noqa: PLC0415

        try:
            return _File(stamp, static_pod(_text_of(path), self._node, self._clock.now()))
        except (OSError, ValueError, Invalid) as error:
            _log.warning("a static pod cannot be used", file=str(path), error=str(error))
            return before if isinstance(error, OSError) else before._replace(stamp=stamp)


def _text_of(path: Path) -> str:
    """Return the text whose hash is the pod's uid, which must be the same in every release."""
    data = path.read_bytes()
    mark = "\ufeff" if data.startswith(BOM_UTF8) else ""
    return mark + decode(data).replace("\r\n", "\n").replace("\r", "\n")
