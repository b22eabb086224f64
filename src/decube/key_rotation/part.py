"""The routes `/api/v1/keyring`, and the tasks that follow and lead rotations.

The leader's code is imported with the first rotation.
"""

from __future__ import annotations

from datetime import UTC, datetime
from functools import cached_property
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.client.routes import KEYRING
from decube.key_rotation.follower import POLL_S, RotationFollower
from decube.keyring.phases import Ignorable, KeyName, KeyringStatus
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError, Invalid
from decube.kit.tasks import wait_at_most
from decube.kube.errors import StatusError
from decube.model.problems import Problem
from decube.model.timestamps import rfc3339
from decube.serving.operation_source import OperationSource
from decube.serving.part import Part, Task
from decube.serving.problem_source import ProblemSource
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import STORE_ERRORS, RestRoutes, RestStreams, get, post

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.key_rotation.context import RotationContext
    from decube.model.operations import OperationStatus

_STALLED_S: Final = 3600.0
_IDLE_S: Final = 5.0
_PAUSE_S_MAX: Final = 5.0
_ENCRYPTING_KEYS: Final[tuple[KeyName, ...]] = ("secrets", "jobs")
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.keyring")


class RotationRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Some keys, or with `all` each one, and the kinds of dependents not to wait for."""

    keys: tuple[KeyName, ...] = ()
    all: bool = False
    ignore: tuple[Ignorable, ...] = ()


class KeyRotationPart(Part):
    """Replaces the CAs and keys of the cluster."""

    def __init__(self, context: RotationContext) -> None:
        self._context = context

    @cached_property
    def _follower(self) -> RotationFollower:
        return RotationFollower(self._context)

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the routes of the keyring."""
        return RestRoutes(self)

    def background_tasks(self) -> Sequence[Task]:
        """Return the follower, and the task that works while this server leads."""
        return Task("key-rotation", self._follower.run), Task("key-rotation-leader", self._lead)

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the source `keyring`: a rotation that waits leaves the old key valid."""
        source = ProblemSource(
            name="keyring",
            find=self._find_stalled_rotations,
            permission=Permission("get", "keyring"),
            admits=lambda user: user.name != ANONYMOUS.name,
        )
        return (source,)

    def operation_sources(self) -> Sequence[OperationSource]:
        """Return the latest rotation of each key."""
        permission = Permission("get", "keyring")
        return (OperationSource(kinds=("rotation",), find=self._statuses, permission=permission),)

    @get(KEYRING, needs("get", "keyring"), errors=STORE_ERRORS)
    async def get_keyring(self) -> KeyringStatus:
        """Read the ids of the cluster's CAs and keys, and the progress of their rotations."""
        from decube.key_rotation.status import read_status  # noqa: PLC0415 - rare

        return await read_status(self._context)

    @post(
        f"{KEYRING}/rotate",
        needs("update", "keyring"),
        example={"keys": ["secrets"]},
        errors=(409, *STORE_ERRORS),
    )
    async def rotate_keys(self, scope: Scope, body: RotationRequest) -> KeyringStatus:
        """Start to replace CAs and keys. A rotation that is running continues."""
        from decube.key_rotation import leader, status  # noqa: PLC0415 - rare

        names = _selected_keys(body, status.names_of_keys(self._context))
        await leader.start_rotations(self._context, names, body.ignore, user_of(scope).name)
        return await status.read_status(self._context)

    @post(
        f"{KEYRING}/finish",
        needs("update", "keyring"),
        example={"all": True, "ignore": ["users"]},
        errors=(409, *STORE_ERRORS),
    )
    async def finish_rotations(self, body: RotationRequest) -> KeyringStatus:
        """Let running rotations end without the dependents in `ignore`."""
        from decube.key_rotation import leader, status  # noqa: PLC0415 - rare

        await self._context.keyring.refresh()
        running = list(self._context.running_rotations())
        names = _selected_keys(body, running)
        if idle := [name for name in names if name not in running]:
            raise Conflict(f"{idle[0]} is not being replaced", hint="see `decube keyring status`")
        await leader.ignore_dependents(self._context, names, body.ignore)
        return await status.read_status(self._context)

    async def _lead(self) -> None:
        context, checked_restores = self._context, -1
        await context.control_plane.wait_until_ready()
        while True:
            seen, started_s = context.files.identity.rotations, _CLOCK.monotonic_s()
            error = ""
            if seen and context.node.leadership.is_leader:
                try:
                    await self._advance_rotations()
                    if (restores := context.keyring.restores) != checked_restores:
                        await self._reencrypt_restored_values()
                        checked_restores = restores
                except (DecubeError, StatusError) as failure:
                    error = f"the last step has failed: {failure.message}"
            if error not in ("", self._follower.leader_error):
                _log.warning("a rotation of keys cannot continue", error=error)
            self._follower.leader_error = error
            # In a large cluster, one round reads many objects.
            pause_s = min(POLL_S + 4 * (_CLOCK.monotonic_s() - started_s), _PAUSE_S_MAX)
            changed = context.files.identity.wait_for_change(seen)
            await wait_at_most(changed, pause_s if context.running_rotations() else _IDLE_S)

    async def _advance_rotations(self) -> None:
        """Advance each rotation, so that one that fails holds up no other. Raises its error."""
        from decube.key_rotation.leader import advance  # noqa: PLC0415 - rare

        failure = None
        for name, rotation in self._context.running_rotations().items():
            try:
                await advance(self._context, name, rotation)
            except (DecubeError, StatusError) as error:
                failure = error
        if failure is not None:
            raise failure

    async def _reencrypt_restored_values(self) -> None:
        """Move the values of an older snapshot to the present keys."""
        from decube.key_rotation.leader import reencrypt  # noqa: PLC0415 - rare

        for name in _ENCRYPTING_KEYS:
            rotation = self._context.keyring.stored.rotations.get(name)
            if rotation is not None and not rotation.is_running:
                await reencrypt(self._context, name)

    async def _statuses(self, _namespace: str, _id: str) -> list[OperationStatus]:
        from decube.key_rotation.operations import status_of_rotation  # noqa: PLC0415 - rare

        await self._context.keyring.refresh()
        rotations = self._context.keyring.stored.rotations.items()
        return [status_of_rotation(name, found, _CLOCK.unix_s()) for name, found in rotations]

    async def _find_stalled_rotations(self) -> list[Problem]:
        return [
            Problem(
                kind="Key",
                resource="keyring",
                name=name,
                severity="warning",
                reason="RotationWaits",
                message=f"its rotation waits in the phase {rotation.phase}",
                next_step="`decube keyring status` names what it waits for",
                since=rfc3339(datetime.fromtimestamp(rotation.changed_s, UTC)),
            )
            for name, rotation in self._context.running_rotations().items()
            if _CLOCK.unix_s() - rotation.changed_s > _STALLED_S
        ]


def _selected_keys(request: RotationRequest, all_names: Sequence[KeyName]) -> Sequence[KeyName]:
    if bool(request.keys) == request.all:
        raise Invalid("name some keys, or set all, but not both", field="keys")
    return request.keys or all_names
