"""Opens the keyring when a server starts, and keeps it current while the server runs.

A server whose cluster secret does not match the store does not start. A running server becomes
unhealthy instead, and recovers when the secret is copied to its file: exiting would also stop its
etcd member. A standby that never had a matching secret exits, because it could not take over.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.config.clusters import is_joinable_on_postgres
from decube.config.secret_file import CONFIRM_HINT
from decube.keyring import row as rows
from decube.keyring.handover import SecretHandover
from decube.keyring.keys import SecretMissing
from decube.keyring.service import Keyring, KeyringOptions
from decube.keyring.sources import SecretSources
from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, DecubeError, Exhausted, Invalid, system_reason
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.tasks import cancel_and_wait
from decube.model.reserved_keys import SIGNING_KEYS_PREFIX
from decube.store.types import Delete, KeyRange, Revision, Txn, TxnResult, WatchRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from pathlib import Path

    from decube.api.replication.membership import Membership
    from decube.config.settings import Settings
    from decube.daemon.backends.backend import Backend
    from decube.server_state import NodeState

_INTERVAL_S: Final = 1.0
_ROTATION_WAIT_S_MAX: Final = 5.0
_IDENTITY_WAIT_S_MAX: Final = 45.0
_STANDBY_POLL_S: Final = 0.25
_LOCATION_S_MAX: Final = 5.0
_OTHER_USERS: Final = 0o007
_JOIN_HINT: Final = (
    "to add this machine to the cluster in the database, start one of its servers, and run `decube "
    "uninstall --purge`, then `decube join --as server`. If all are lost, run `decube install "
    "--secret-file FILE`. See `decube manual postgresql#install-servers`"
)
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.keyring")


async def open_keyring(node: NodeState, backend: Backend, data_directory: Path) -> ServerKeyring:
    """Unlock the store's encryption keys; health checks and promotions then depend on them."""
    keyring = ServerKeyring(node.settings, backend, data_directory)
    await keyring.open()
    node.keyring_problem = keyring.problem
    node.secret_warning = lambda: keyring.keyring.warning
    if backend.replication is not None:
        backend.replication.promoting = keyring.promoting
    return keyring


class ServerKeyring:
    """Unlocks the store's encryption keys at startup, and refreshes them while running."""

    def __init__(self, settings: Settings, backend: Backend, data_directory: Path) -> None:
        self._settings = settings
        self._backend = backend
        self._sources = SecretSources(settings, data_directory)
        self._problem = self._warning = ""
        options = KeyringOptions(
            needs_identity=settings.orchestrator.enabled,
            is_shared=settings.store.backend != "embedded",
            is_standby=backend.is_standby,
            lost_ids=frozenset(settings.cluster.lost_secret),
            # Until then, every client of the etcd port could write such keys.
            with_first_identity=(Delete(KeyRange.prefix(SIGNING_KEYS_PREFIX)),),
        )
        self.keyring = Keyring(backend.own, self._write_keyring, self._sources, options)
        self._handover = _create_handover(settings, backend, self._sources)

    def problem(self) -> str:
        """Return why this server's secret does not match the store, or ""."""
        return self._problem

    async def open(self) -> None:
        """Unlock the keyring. Raises `StartFailure`, `Invalid`, and what the store raises."""
        self._validate_secret_files()
        try:
            await self._share_secrets()
            if self._backend.replication is not None and self._backend.is_standby():
                await self._wait_for_primary(self._backend.replication)
            else:
                await self._check_snapshot_location()
                if self._handover is not None:
                    await self._handover.offer()
            await self._unlock(self.keyring.apply)
        except SecretMissing as error:
            if is_joinable_on_postgres(self._settings) and not self._sources.read().listed.lines:
                raise StartFailure(
                    error.message, ExitCode.SECRET_MISSING, hint=_JOIN_HINT
                ) from error
            raise _to_start_failure(error) from error
        except Exhausted as error:
            # A full store must start, so that space can be freed. `run` tries again.
            self._report_keyring_problem(error)
        except Invalid as error:
            if error.field != "orchestrator.secret_key_file":
                raise
            hint = "a file with one line of 32 or more random characters is a secret"
            raise StartFailure(error.message, ExitCode.CERTIFICATE_UNUSABLE, hint=hint) from error

    async def _unlock(self, reconcile: Callable[[], Awaitable[None]]) -> None:
        """Reconcile the keyring. A server that never had its keys may ask for the secret."""
        try:
            await reconcile()
        except SecretMissing:
            if self.keyring.stored or not (self._handover and await self._handover.ask()):
                raise
            await reconcile()

    @asynccontextmanager
    async def promoting(self) -> AsyncIterator[None]:
        """Reject a promotion unless the secret matches, and store this server's keys after it."""
        await self.keyring.apply()
        yield
        with suppress(DecubeError):  # `run` repeats and reports it
            await self.keyring.apply()

    async def run(self) -> None:
        """Watch the keyring's key and the secret files until cancelled. Raises `StartFailure`."""
        local_store = self._backend.own
        while True:
            try:
                after = Revision((await local_store.status()).revision + 1)
                request = WatchRequest(range=KeyRange(rows.KEY), start_revision=after)
                async with local_store.watch(request) as batches:
                    await self._refresh_keyring()
                    await self._wait_for_change(asyncio.ensure_future(anext(batches, None)))
            except Closed:
                return
            except StartFailure:
                raise
            except DecubeError:
                # Also while a snapshot replaces the data. Other parts report a broken store.
                await _CLOCK.sleep(_INTERVAL_S)

    async def hand_over(self) -> None:
        """Give the secret to servers that share a key file, after an upgrade, until cancelled."""
        if self._handover is not None:
            await self._handover.serve()
        await asyncio.Event().wait()

    async def _wait_for_change(self, event: asyncio.Future[object]) -> None:
        """Wait for the next watch event, or until a secret file has changed."""
        try:
            while not (await asyncio.wait([event], timeout=_INTERVAL_S))[0]:
                if self._problem or self.keyring.has_pending_changes:
                    return
            event.result()
        finally:
            await cancel_and_wait(event)

    async def _refresh_keyring(self) -> None:
        try:
            await self._share_secrets()
            await self._unlock(self.keyring.refresh)
        except SecretMissing as error:
            if self._backend.is_standby() and not self.keyring.stored:
                raise _to_start_failure(error) from error
            self._report_keyring_problem(error)
        except (Invalid, Exhausted) as error:
            self._report_keyring_problem(error)
        else:
            self._problem = ""
        if self.keyring.warning not in ("", self._warning):
            _log.warning(self.keyring.warning, hint=CONFIRM_HINT)
        self._warning = self.keyring.warning
        if self.keyring.has_identity_secret_changed:
            raise StartFailure(
                "the store has got another identity secret than this server started with",
                ExitCode.SECRET_MISSING,
                hint="start the server again: it then uses the CA of the store",
            )

    async def _share_secrets(self) -> None:
        if self._backend.share_secrets is not None:
            await self._backend.share_secrets()

    def _report_keyring_problem(self, error: DecubeError) -> None:
        problem = f"the keyring is not usable: {error.message}"
        if problem != self._problem:
            _log.error(problem, hint=error.details.get("hint"))
        self._problem = problem

    async def _write_keyring(self, request: Txn) -> TxnResult:
        backend = self._backend
        if backend.write_anyway is None or backend.is_standby():
            return await backend.store.txn(request)
        return await backend.write_anyway(request)

    def _validate_secret_files(self) -> None:
        sources = self._sources
        try:
            sources.create_jobs_file()
        except OSError as error:
            file = str(sources.jobs_file)
            _log.error("cannot create the keys of jobs", file=file, error=system_reason(error))
        if jobs_error := sources.read().jobs_error:
            _log.error("jobs cannot store secrets", error=jobs_error)
        for path in (sources.secret_file, sources.identity_file, sources.jobs_file):
            with suppress(OSError):
                if path.stat().st_mode & _OTHER_USERS:
                    _log.warning("every user of this machine can read a secret", file=str(path))

    async def _wait_for_primary(self, replication: Membership) -> None:
        """Wait until a standby has replicated the keyring, or its latest rotation.

        A new standby that starts together with its primary needs the primary's identity secret.
        """
        started_s, is_connected = _CLOCK.monotonic_s(), False
        while True:
            try:
                await self.keyring.apply()
            except SecretMissing:
                wait_s_max = _ROTATION_WAIT_S_MAX
            else:
                if self.keyring.keys.kubernetes or not self._settings.orchestrator.enabled:
                    return
                wait_s_max = _IDENTITY_WAIT_S_MAX
            if _CLOCK.monotonic_s() - started_s > wait_s_max:
                return
            if not is_connected:
                _log.info("waiting for the keyring of the primary", seconds_max=wait_s_max)
                replication.connect()
                is_connected = True
            await _CLOCK.sleep(_STANDBY_POLL_S)

    async def _check_snapshot_location(self) -> None:
        """Do not bootstrap a new cluster over a lost one's snapshots. Raises `SecretMissing`.

        That happens when a restore fails and the server is started anyway. Its nodes could not
        connect, and its scheduled snapshots would push the old ones out.
        """
        settings, supplied = self._settings, self._sources.read()
        if not (settings.orchestrator.enabled and settings.snapshot.location):
            return
        if (
            supplied.listed.lines
            or supplied.keys.kubernetes
            or await rows.read_keyring_row(self._backend.own)
        ):
            return
        secret_id = await self._secret_of_newest_snapshot()
        if secret_id and secret_id not in settings.cluster.lost_secret:
            location, file = settings.snapshot.location, self._sources.secret_file
            raise SecretMissing(
                f"this server has no cluster secret in {file}, but the newest snapshot in "
                f"{location} is of a cluster with the secret {secret_id}",
                needed=secret_id,
                hint=f"restore it with `decube snapshots restore --from {location} --data-dir DIR "
                f"--secret-file FILE`; `decube up --lost-secret {secret_id}` starts a new cluster",
            )

    async def _secret_of_newest_snapshot(self) -> str:
        from decube.snapshots.locations import SnapshotIndex, open_configured_location  # noqa: PLC0415 - rarely needed

        with suppress(DecubeError, TimeoutError):  # a location that is down does not stop a server
            async with asyncio.timeout(_LOCATION_S_MAX):
                location, _ = open_configured_location(
                    self._settings.snapshot, self._sources.data_directory
                )
                manifest = (await SnapshotIndex(location).newest()).manifest
                return manifest.keyring.secret_id if manifest and manifest.keyring else ""
        return ""


def _create_handover(
    settings: Settings, backend: Backend, sources: SecretSources
) -> SecretHandover | None:
    """Return None for a server without peers."""
    is_shared = settings.store.backend in ("etcd", "postgres", "tikv")
    has_peers = is_shared or backend.replication is not None
    return SecretHandover(backend.store, backend.own, sources) if has_peers else None


def _to_start_failure(error: SecretMissing) -> StartFailure:
    return StartFailure(error.message, ExitCode.SECRET_MISSING, hint=error.hint)
