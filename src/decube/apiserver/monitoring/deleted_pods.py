"""The last logs of deleted pods: a directory of bounded size, with an index in memory.

A file has the pod as a line of JSON, and then its compressed logs. When the directory is full, the
namespace that uses the most of it loses a pod: its oldest healthy one, or else its oldest.
All methods block, and one thread calls them.
"""

from __future__ import annotations

import hashlib
import zlib
from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.files import replace_file
from decube.kube.usage.deleted_pods import RETENTION_S, DeletedPod, LogLine

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.kit.clock import Clock

BYTES_MAX: Final = 128 << 20
_POD_BYTES_MIN: Final = 32 << 10
"""What a pod counts for at least, which limits the index to 4,096 pods."""
_INDEX_WEIGHT: Final = 16
"""How many times the line that stays in memory counts."""
_Logs = tuple[tuple[LogLine, ...], ...]


class _Entry(NamedTuple):
    pod: DeletedPod
    charged_bytes: int


class DeletedPodArchive:
    """Keeps pods for a day, by the uid of their namespace. Its methods raise `OSError`."""

    def __init__(self, directory: Path, clock: Clock, bytes_max: int = BYTES_MAX) -> None:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._directory = directory
        self._clock = clock
        self._bytes_max = bytes_max
        self._entries: dict[str, dict[str, _Entry]] = {}
        """By the digest of the namespace's uid, and by the name of the file."""
        self._charged_bytes: Counter[str] = Counter()
        for path in directory.iterdir():
            with path.open("rb") as file:
                head = file.readline()
            try:
                pod = msgspec.json.decode(head, type=DeletedPod)
            except msgspec.DecodeError, UnicodeDecodeError:
                pod = None
            if pod is not None and path.name.endswith(f".{_digest_of_pod(pod)}"):
                self._index(path.name, pod, len(head), path.stat().st_size)
            else:
                path.unlink()  # What a crash has left of a write.

    def add(self, namespace_uid: str, pod: DeletedPod, logs: _Logs) -> None:
        """Keep a pod, unless it is known or too old."""
        scope, now_s = _digest(namespace_uid), self._clock.unix_s()
        name = f"{scope}.{_digest_of_pod(pod)}"
        if name in self._entries.get(scope, ()) or now_s - pod.deleted_s > RETENTION_S:
            return
        pod = msgspec.structs.replace(pod, deleted_s=min(pod.deleted_s, now_s))
        head = msgspec.json.encode(pod) + b"\n"
        content = head + zlib.compress(msgspec.json.encode(logs))
        replace_file(self._directory / name, content)
        self._index(name, pod, len(head), len(content))
        while self._charged_bytes.total() > self._bytes_max:
            ((largest, _),) = self._charged_bytes.most_common(1)
            entries = self._entries[largest].items()
            self._remove(min((bool(e.pod.failure), e.pod.deleted_s, n) for n, e in entries)[-1])

    def list_pods(self, namespace_uid: str) -> list[DeletedPod]:
        """Return the pods of a namespace, the most recently deleted one first."""
        self.remove_expired()
        pods = (entry.pod for entry in self._entries.get(_digest(namespace_uid), {}).values())
        return sorted(pods, key=lambda pod: pod.deleted_s, reverse=True)

    def read_log(self, namespace_uid: str, pod: DeletedPod, index: int) -> Sequence[LogLine] | None:
        """Return the log of one of a pod's `containers`, None if it is gone or damaged."""
        path = self._directory / f"{_digest(namespace_uid)}.{_digest_of_pod(pod)}"
        try:
            content = zlib.decompress(path.read_bytes().partition(b"\n")[2])
        except FileNotFoundError, zlib.error:
            return None
        return msgspec.json.decode(content, type=_Logs)[index]

    def remove_expired(self) -> None:
        """Remove the pods that were deleted more than a day ago."""
        oldest_s = self._clock.unix_s() - RETENTION_S
        for entries in list(self._entries.values()):
            for name in [name for name, entry in entries.items() if entry.pod.deleted_s < oldest_s]:
                self._remove(name)

    def _index(self, name: str, pod: DeletedPod, head_bytes: int, size_bytes: int) -> None:
        scope = name.partition(".")[0]
        entry = _Entry(pod, max(_POD_BYTES_MIN, size_bytes + head_bytes * _INDEX_WEIGHT))
        self._entries.setdefault(scope, {})[name] = entry
        self._charged_bytes[scope] += entry.charged_bytes

    def _remove(self, name: str) -> None:
        scope = name.partition(".")[0]
        (self._directory / name).unlink(missing_ok=True)
        self._charged_bytes[scope] -= self._entries[scope].pop(name).charged_bytes
        if not self._entries[scope]:
            del self._entries[scope], self._charged_bytes[scope]


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:24]


def _digest_of_pod(pod: DeletedPod) -> str:
    # A static pod has the same uid each time, and one node cannot replace the report of another.
    return _digest(f"{pod.node} {pod.uid} {pod.created_s:.3f}")
