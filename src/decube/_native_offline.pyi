"""The part of the stub `_native.pyi` about stores that do not run. No such module exists."""

# ruff: noqa: PYI021 - this stub is the module's documentation; stubtest compares both

from collections.abc import Callable
from os import PathLike
from typing import Literal, final

from decube._native import _EngineOptions, _KeyValue

@final
class OfflineRestore:
    """Makes a store from a dump. Every call blocks. Kinds: `corrupt`, `newer_format`, `io`."""

    def __new__(cls) -> OfflineRestore: ...
    def push(self, data: bytes) -> None:
        """Add the next bytes of the dump."""

    def replay(
        self, log_dir: PathLike[str] | str, to_revision: int | None, to_time_s: float | None
    ) -> tuple[int, float]:
        """Replay the log of a closed store on top of the whole dump.

        Ends at a revision or wall time in seconds, and returns both. Kinds: `locked`,
        `other_cluster` (path), `log_too_short` (begins), `dump_too_new` and `log_ends` (revision,
        and time_s and time_us of the end).
        """

    def create(self, options: _EngineOptions, keep_numbers: bool) -> dict[str, int]:
        """Write the store into the empty directories of these options.

        Returns revision, restored_revision, restored_at_s, cluster_id, member_id, keys, leases.
        Without `keep_numbers` the revision is far above the restored one, and earlier history is
        compacted. Kinds: `not_empty` (path), `locked`.
        """

def import_etcd_file(path: PathLike[str] | str, options: _EngineOptions) -> dict[str, int]:
    """Write the data of a snapshot or a database of etcd into the empty directories of the options.

    Keeps revisions and history. Returns the same as `OfflineRestore.create`. Blocks. Kinds:
    `bad_argument` for another kind of file, `corrupt`, `locked` by a running etcd, `not_empty`.
    """

type _Logged = (
    tuple[Literal["write"], list[tuple[_KeyValue, bool]]]
    | tuple[Literal["lease_grant"], int, int, float]
    | tuple[Literal["lease_keep_alive"], int, float]
    | tuple[Literal["lease_end"], int]
    | tuple[Literal["compact"], int]
    | tuple[Literal["alarm"], int, Literal["no_space", "corrupt"], bool]
    | tuple[Literal["auth"], list[str]]
)

# sequence, term, wall time in seconds since the epoch, revision after it, change
type _LogEntry = tuple[int, int, float, int, _Logged]

def read_log(path: PathLike[str] | str, take: Callable[[list[_LogEntry]], object]) -> None:
    """Pass the entries of a closed store's log, or of a side file, to `take`. Blocks.

    Kinds: `locked` (path, pid), `corrupt` and `newer_format` for a file, `io`.
    """
