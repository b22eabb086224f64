"""Sets, shows and removes the cluster's location. All methods raise `DecubeError`."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.archives.location.variables import validate_variables
from decube.backup_location.trial import STEP_S_MAX, try_location
from decube.backups.server.records import BackupRecords
from decube.keyring.keys import SecretMissing
from decube.keyring.snapshots import SnapshotKeys
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound, Unavailable, system_reason
from decube.model.locations import EarlierLocationView, LocationFault, LocationView
from decube.model.timestamps import rfc3339
from decube.snapshots.location_record import new_spec, with_current
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.owner import writes_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.archives.location.protocol import Location
    from decube.backup_location.keeper import LocationKeeper
    from decube.backup_location.saved_secret import SavedSecret
    from decube.keyring.service import Keyring
    from decube.model.locations import LocationRequest
    from decube.server_state import NodeState
    from decube.snapshots.location_record import LocationRecord, LocationSpec
    from decube.snapshots.manifest import Manifest
    from decube.store.protocol import Store

_BACKBLAZE_NOTE: Final = (
    "Backblaze keeps deleted files, and charges for them: set the bucket's lifecycle to "
    '"Keep only the last version of the file"'
)
_SESSION_NOTE: Final = (
    "AWS_SESSION_TOKEN belongs to temporary credentials: backups will fail when they expire, so "
    "set the location again with the keys of a user"
)


class LocationService:
    """The requests of administrators."""

    def __init__(
        self,
        node: NodeState,
        store: Store,
        keyring: Keyring,
        keeper: LocationKeeper,
        secret: SavedSecret,
    ) -> None:
        self._node, self._store, self._keyring = node, store, keyring
        self._keeper, self._secret, self._location = keeper, secret, node.location

    async def show(self) -> LocationView:
        """Return the location, with what it has. One that cannot be read is no error."""
        await self._keeper.refresh()
        location = self._location
        view = await self._describe(location.spec)
        earlier = (await location.check_earlier()).items()
        view = replace(
            view, earlier=tuple(EarlierLocationView(name=n, error=e) for n, e in earlier)
        )
        try:
            async with asyncio.timeout(STEP_S_MAX):
                automatic = await self._automatic_snapshots(location.current)
        except (DecubeError, TimeoutError) as error:
            return replace(view, error=str(error) or "it does not respond")
        own = automatic
        if location.url:
            writers = await self._node.ownership.own_writers(writes_of(automatic))
            own = [manifest for manifest in automatic if manifest.writer in writers]
        newest = own[0].id if own else ""
        return replace(view, newest_snapshot=newest, foreign_snapshots=len(automatic) - len(own))

    async def set(self, request: LocationRequest, user: str) -> LocationView:
        """Test a location from each server, and use it unless one of them fails."""
        spec = new_spec(request.url, request.variables, request.credentials)
        is_stored = request.credentials == "stored"
        validate_variables(spec.url, request.variables, with_credentials=is_stored)
        if Path(spec.url).is_relative_to(self._location.own.url):
            raise Invalid(f"{spec.url} is in the server's data directory", field="url")
        servers, notes = await self._try_on_all_servers(spec, request)
        await self._keeper.refresh()
        if not (self._location.spec and self._location.spec.is_same_as(spec)):
            notes += await self._check_content(spec)
        notes += await asyncio.to_thread(self._describe_risks, spec)
        if not request.dry_run:
            configured = self._location.configured_spec
            await self._keeper.change(user, lambda record: with_current(record, spec, configured))
        view = await self._describe(spec)
        return replace(view, origin="command", tested_by=servers, notes=tuple(notes))

    async def remove(self, name: str, user: str) -> LocationView:
        """Stop writing to the current location, or stop reading an earlier one."""

        def without(record: LocationRecord) -> LocationRecord:
            if record.current and record.current.name == name:
                return with_current(record, None, None)
            kept = tuple(spec for spec in record.earlier if spec.name != name)
            if kept == record.earlier:
                raise NotFound(
                    f"no command has set the location {name}",
                    hint="see `decube backups location show`; that of snapshot.location is removed "
                    "in the settings",
                )
            return replace(record, earlier=kept)

        await self._keeper.change(user, without)
        return await self.show()

    async def adopt(self) -> LocationView:
        """Let what this cluster's original has left in the locations expire like its own."""
        written = writes_of(await self._automatic_snapshots(self._location.combined()))
        backups = await BackupRecords(self._store, SystemClock()).backups()
        written += [(backup.writer, backup.created_at) for backup in backups if backup.schedule]
        try:
            await self._node.ownership.adopt(written)
        except OSError as error:
            raise Unavailable(
                f"cannot write to the data directory: {system_reason(error)}"
            ) from error
        return await self.show()

    async def _automatic_snapshots(self, location: Location) -> list[Manifest]:
        cluster_id = f"{(await self._store.status()).cluster_id:016x}"
        manifests = await SnapshotIndex(location).all()
        return [m for m in manifests if (m.cluster_id, m.kind) == (cluster_id, "automatic")]

    async def _describe(self, spec: LocationSpec | None) -> LocationView:
        settings, record = self._node.settings.snapshot, self._location.record
        view = LocationView(
            url=spec.url if spec else "",
            origin="setting" if spec else "default",
            endpoint=spec.endpoint if spec else "",
            credentials=spec.credentials if spec and "://" in spec.url else "",
            takes_snapshots=settings.enabled,
            secret_id=self._secret.id,
            is_secret_saved=await self._secret.is_saved(),
        )
        if settings.encryption.recipients:
            view = replace(view, encryption="recipients")
        elif settings.encryption.uses_cluster_secret(view.url, has_keyring=True):
            view = replace(view, encryption="cluster-secret")
        if record and record.current and spec and record.current.is_same_as(spec):
            view = replace(view, origin="command", overridden_setting=settings.location)
            view = replace(view, set_at=rfc3339(record.set_at), set_by=record.set_by)
        return view

    async def _try_on_all_servers(
        self, spec: LocationSpec, request: LocationRequest
    ) -> tuple[tuple[str, ...], list[str]]:
        """Return the servers that have passed, and notes on the others."""
        node, peers = self._node, self._node.peer_directories()
        running = (node.settings.node.id, *(peer.name for peer in peers))
        stopped = [
            name for name in (node.servers.names if node.servers else ()) if name not in running
        ]
        faults = await try_location(node, spec, peers)
        if not request.skip_stopped:
            step = "start it, or repeat the command with --skip-stopped"
            faults += [
                LocationFault(server=name, setting="", message="it is not running", next_step=step)
                for name in stopped
            ]
        if faults:
            raise _failed_trial_error(spec, faults)
        notes = [f"server {name} is not running, and was not tested" for name in stopped]
        if node.replication is not None and node.replication.current_state().peers:
            notes.append("standbys were not tested: run `decube doctor backups/location` on each")
        return running, notes

    async def _check_content(self, spec: LocationSpec) -> list[str]:
        """Reject the location of an unrelated cluster, whose repositories this one cannot open."""
        newest = (await SnapshotIndex(self._location.open(spec)).newest()).manifest
        identity_id = self._keyring.keys.ids()[0]
        if newest is None or (newest.keyring and identity_id in newest.keyring.key_ids):
            return []
        try:
            if newest.secret_id:
                SnapshotKeys(self._keyring).require_secret(newest.id, None, newest.secret_id)
        except SecretMissing as error:
            raise Conflict(
                f"{spec.url} has the snapshots of another cluster, with the secret {error.needed}",
                hint=f"choose a place of its own, such as {spec.url}/NAME; to bring that cluster "
                "back, run `decube install --restore` on a new machine",
            ) from error
        return [f"{newest.id} is of another cluster, and a restore must now name it by its id"]

    def _describe_risks(self, spec: LocationSpec) -> list[str]:
        notes = [_BACKBLAZE_NOTE] if "backblazeb2.com" in spec.endpoint else []
        notes += [_SESSION_NOTE] if "AWS_SESSION_TOKEN" in spec.variables else []
        with suppress(OSError):  # It is a bucket.
            if Path(spec.url).stat().st_dev == Path(self._location.own.url).stat().st_dev:
                notes.append(f"{spec.url} is on the disk of the server's data, and is lost with it")
        return notes


def _failed_trial_error(spec: LocationSpec, faults: Sequence[LocationFault]) -> Invalid:
    reasons = "; ".join(f"server {fault.server}: {fault.message}" for fault in faults)
    servers_by_step: dict[str, list[str]] = {}
    for fault in faults:
        servers_by_step.setdefault(fault.next_step, []).append(fault.server)
    return Invalid(
        f"{spec.url} cannot be used, and nothing was changed: {reasons}",
        field="url",
        faults=msgspec.to_builtins(faults),
        hint="; ".join(f"on {', '.join(names)}: {step}" for step, names in servers_by_step.items()),
    )
