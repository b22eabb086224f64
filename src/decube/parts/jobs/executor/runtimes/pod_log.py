"""Follows the log of a pod in a cluster, and continues after a lost connection."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.parts.jobs.executor.runtimes.kubernetes_api import Cluster


class PodLog:
    """The log of one container. Times in it say where to continue: they have fixed widths.

    `problem` is why the last `read` ended early, "" if it reached the end.
    """

    def __init__(self, cluster: Cluster, path: str, container: str) -> None:
        self._cluster = cluster
        self._path = f"{path}/log"
        self._query = {"container": container, "follow": "true", "timestamps": "true"}
        self._last = b""
        self.problem = ""

    async def read(self) -> AsyncIterator[bytes]:
        """Return new output, until the container has ended or the connection is lost."""
        self.problem = ""
        since = {"sinceTime": self._last.decode()} if self._last else {}
        skipped_to, partial = self._last, b""
        try:
            async with self._cluster.stream(self._path, **self._query, **since) as pieces:
                async for piece in pieces:
                    *lines, partial = (partial + piece).split(b"\n")
                    if text := b"".join(self._texts(lines, skipped_to)):
                        yield text
        except Unavailable as error:  # the rest of a line comes again
            self.problem = error.message
            return
        except (NotFound, Invalid):  # the pod was deleted, or its container did not start
            return
        if partial:
            yield b"".join(self._texts([partial], skipped_to))[:-1]

    def _texts(self, lines: list[bytes], skipped_to: bytes) -> list[bytes]:
        """Return the text of the lines after a time."""
        texts = []
        for line in lines:
            time, _, text = line.partition(b" ")
            if time > skipped_to:
                texts.append(text + b"\n")
                self._last = time
        return texts
