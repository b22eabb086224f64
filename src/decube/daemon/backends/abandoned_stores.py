"""Keeps a server from going back to a store from which its data has moved.

After a move to another `store.backend`, the old store is still there, and lacks all later writes.
The file `stores.json` lists the stores that a data directory was used with. A move is the first
start on another backend whose store already has keys. An empty one is no move, so a server that was
started with wrong settings can return to its store.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.config.store_directories import log_directories
from decube.daemon.backends.stores import has_log_segments
from decube.installation.server_list import has_member_data
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.files import replace_file_durably
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.store.protocol import Store

_FILE: Final = "stores.json"
_LOCAL_BACKENDS: Final = ("embedded", "cluster")
_KNOWN_MAX: Final = 32
_FIRST_KEY: Final = RangeRequest(range=KeyRange(b"\0", b"\0"), limit=1, keys_only=True)


class _KnownStore(msgspec.Struct, frozen=True, omit_defaults=True):
    """A store. One in the data directory needs no `cluster_id`. `moved_to` is a backend."""

    backend: str
    cluster_id: int = 0
    moved_to: str = ""


class UsedStores:
    """The stores of a data directory, the latest last. Methods raise `StartFailure`."""

    def __init__(self, settings: Settings, directory: Path) -> None:
        self._settings, self._directory = settings, directory
        self._backend = settings.store.backend
        self._file = directory / _FILE
        self._known = self._read()

    def check_before_opening(self) -> None:
        """Reject an abandoned store in the data directory, before clients can read it."""
        if self._backend in _LOCAL_BACKENDS:
            self._reject_if_abandoned(self._find(0))

    async def check_and_record(self, store: Store) -> None:
        """Reject any other abandoned store, and record the opened one as the latest."""
        is_local = self._backend in _LOCAL_BACKENDS
        cluster_id = 0 if is_local else (await store.status()).cluster_id
        opened = self._find(cluster_id)
        self._reject_if_abandoned(opened)
        known = [item for item in self._known or self._find_unrecorded() if item != opened]
        is_first_start = opened is None and known and known[-1].backend != self._backend
        # Data moves to an embedded store only by a restore into a new data directory.
        if is_first_start and self._backend != "embedded" and (await store.range(_FIRST_KEY)).kvs:
            known[-1] = msgspec.structs.replace(known[-1], moved_to=self._backend)
        known.append(_KnownStore(self._backend, cluster_id))
        if known != self._known and known != [_KnownStore("embedded")]:
            with suppress(OSError):  # A server with a full disk must start.
                replace_file_durably(self._file, msgspec.json.encode(known[-_KNOWN_MAX:]) + b"\n")

    def _find(self, cluster_id: int) -> _KnownStore | None:
        identity = self._backend, cluster_id
        return next((s for s in self._known if (s.backend, s.cluster_id) == identity), None)

    def _find_unrecorded(self) -> list[_KnownStore]:
        """Return the store in a data directory without the file, unless it is the opened one."""
        if self._backend != "cluster" and has_member_data(self._directory):
            return [_KnownStore("cluster")]
        log, _ = log_directories(self._settings, self._directory)
        if self._backend != "embedded" and has_log_segments(log):
            return [_KnownStore("embedded")]
        return []

    def _reject_if_abandoned(self, store: _KnownStore | None) -> None:
        if store is not None and store.moved_to:
            raise StartFailure(
                f"the data of this server has moved from the backend {store.backend} to "
                f"{store.moved_to}, so this store lacks all writes since then",
                ExitCode.STORE_MISSING,
                hint=f"set store.backend to {self._known[-1].backend} again, or restore a snapshot "
                f"into a new store; to use this one anyway, delete {self._file}",
            )

    def _read(self) -> list[_KnownStore]:
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=list[_KnownStore])
        except FileNotFoundError:
            return []
        except (OSError, ValueError) as error:
            raise StartFailure(
                f"cannot read {self._file}, which names the latest store of this server: {error}",
                ExitCode.STORE_MISSING,
                hint="check that store.backend is right, then delete the file",
            ) from error
