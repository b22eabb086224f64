"""Lists, finds, undeletes and purges deleted volumes, for `decube volumes`."""

from contextlib import suppress
from typing import Final
from urllib.parse import urlencode

import msgspec

from decube.cli.kubernetes.options import Session
from decube.cli.orchestrator.operations.moves import format_age, format_period
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list
from decube.cli.terminal.table import print_table
from decube.kit.clock import SystemClock
from decube.kit.errors import (
    Conflict,
    DecubeError,
    Denied,
    Invalid,
    NotFound,
    Unavailable,
    Unimplemented,
)
from decube.kit.text import format_size
from decube.kube.deleted_volumes import DELETED_VOLUMES_PATH
from decube.kube.deleted_volumes.types import (
    DeletedVolume,
    DeletedVolumeList,
    UndeleteRequest,
    Undeletion,
)
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS
from decube.kube.metadata import is_terminating

_TIMEOUT_S: Final = 60.0
"""The server waits for agents."""
_RELEASE_WAIT_S: Final = 2.0
"""A volume is listed a moment after its claim has gone."""
_OBSTACLE_WAIT_S: Final = 15.0
"""For pods that are stopping, or an agent that is reconnecting."""
_POLL_S: Final = 0.5


async def call[T](
    session: Session, method: str, path: str, result: type[T], body: object = None
) -> T:
    """Send a request below `/decube/v1/deleted-volumes/`. Raises `DecubeError`."""
    api = session.api.with_timeout(_TIMEOUT_S)
    try:
        return msgspec.convert(await api.call(method, DELETED_VOLUMES_PATH + path, body), result)
    except NotFound as error:
        if "resource" in error.details:
            raise
        raise Unimplemented("the server keeps no deleted volumes: upgrade it") from None


async def read_deleted(session: Session, namespace: str) -> list[DeletedVolume]:
    """Return those of a namespace; without one, of all if allowed, else of the user's."""
    listed = await _list_deleted(session, namespace)
    _print_warnings(listed)
    return listed.volumes


async def _list_deleted(session: Session, namespace: str) -> DeletedVolumeList:
    try:
        return await call(session, "GET", namespace or "_", DeletedVolumeList)
    except Denied:
        if namespace:
            raise
        return await call(session, "GET", session.namespace, DeletedVolumeList)


def _print_warnings(listed: DeletedVolumeList) -> None:
    for warning in listed.warnings:
        report(f"warning: {warning}")


async def find_deleted(
    session: Session, name: str, namespace: str, node: str = ""
) -> DeletedVolume | None:
    """Return the deleted volume with a name, or the only one of a claim. Raises `DecubeError`."""
    volumes = await read_deleted(session, name.rpartition("/")[0] or namespace)
    return _select(volumes, name, session.namespace, node)


def _select(
    volumes: list[DeletedVolume], name: str, default_namespace: str, node: str
) -> DeletedVolume | None:
    prefix, _, name = name.rpartition("/")
    volumes = [volume for volume in volumes if node in ("", volume.node)]
    claim = prefix or default_namespace, name
    matches = [volume for volume in volumes if volume.name == name] or [
        volume for volume in volumes if (volume.namespace, volume.claim) == claim
    ]
    if len(matches) > 1:  # The newest may be an empty one that a redeployment has made.
        listed = "; ".join(f"{volume.name} ({describe(volume)})" for volume in matches)
        hint = "name one of them" + " with --node" * (matches[0].name == matches[1].name)
        raise Invalid(f"{name} has {len(matches)} deleted volumes: {listed}", hint=hint)
    return matches[0] if matches else None


async def require_deleted(session: Session, name: str, namespace: str, node: str) -> DeletedVolume:
    """Like `find_deleted`, but wait briefly for one on its way, or say why there is none."""
    clock = SystemClock()
    began_s = clock.monotonic_s()
    while True:
        listed = await _list_deleted(session, name.rpartition("/")[0] or namespace)
        if found := _select(listed.volumes, name, session.namespace, node):
            _print_warnings(listed)
            return found
        error = await _explain_absence(session, name, listed)
        limit_s = _RELEASE_WAIT_S if isinstance(error, NotFound) else _OBSTACLE_WAIT_S
        if clock.monotonic_s() - began_s >= limit_s:
            raise error
        await clock.sleep(_POLL_S)


async def _explain_absence(session: Session, name: str, listed: DeletedVolumeList) -> DecubeError:
    prefix, _, claim = name.rpartition("/")
    namespace = prefix or session.namespace
    with suppress(NotFound, Denied):
        if is_terminating(await session.api.get(PERSISTENT_VOLUME_CLAIMS, namespace, claim)):
            return Conflict(
                f"the claim {claim} is marked for deletion, and stays while pods use it",
                hint="delete those pods, and undelete it then: its files are kept",
            )
    if listed.warnings:
        return Unavailable(
            f"cannot tell whether {claim} has a deleted volume: {'; '.join(listed.warnings)}",
            hint="repeat the command when that node runs",
        )
    return NotFound(
        f"the namespace {namespace} has no deleted volume {claim}",
        hint="see `decube volumes list --deleted`",
    )


async def undelete(session: Session, volume: DeletedVolume, request: UndeleteRequest) -> Undeletion:
    """Give a deleted volume to a claim. Raises `DecubeError`."""
    return await call(session, "POST", _path_of(volume), Undeletion, request)


async def purge(session: Session, volume: DeletedVolume) -> None:
    """Erase a deleted volume. Raises `DecubeError`."""
    await call(session, "DELETE", _path_of(volume), DeletedVolume)


def describe(volume: DeletedVolume) -> str:
    """Return what tells a volume from other ones of its claim."""
    size = "" if volume.used_bytes is None else f"{format_size(volume.used_bytes)} "
    age = f", deleted {format_age(volume.deleted_at)} ago" if volume.deleted_at else ""
    origin = ", of a deleted namespace" * volume.is_of_earlier_namespace
    return f"{size}on {volume.node}{age}{origin}"


def print_deleted(volumes: list[DeletedVolume], output: str) -> None:
    """Print deleted volumes in the chosen format."""
    if output in ("json", "yaml"):
        print_list("volumes", msgspec.to_builtins(volumes), output)
    elif output == "name":
        for volume in volumes:
            print_line(volume.name)
    else:
        columns = ("NAME", "NODE", "CLAIM", "CAPACITY", "USED", "DELETED", "EXPIRES")
        print_table(columns, [[cell or "-" for cell in _row_of(volume)] for volume in volumes])


def _row_of(volume: DeletedVolume) -> list[str]:
    claim = volume.claim and f"{volume.namespace}/{volume.claim}"
    if claim and volume.is_of_earlier_namespace:
        claim += " (deleted namespace)"
    expiry = "never: retained" if volume.is_retained else "waits for its node"
    if volume.expires_at:
        left = volume.expires_at - SystemClock().now()
        expiry = f"in {format_period(left.total_seconds(), round)}"
    return [
        volume.name,
        volume.node,
        claim,
        volume.capacity,
        "" if volume.used_bytes is None else format_size(volume.used_bytes),
        f"{format_age(volume.deleted_at)} ago" if volume.deleted_at else "",
        expiry,
    ]


def _path_of(volume: DeletedVolume) -> str:
    return f"{volume.namespace or '_'}/{volume.name}?{urlencode({'node': volume.node})}"
