"""Requests, follows and prints moves of volumes, for `decube volumes`."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Final

import msgspec
from msgspec.structs import replace

from decube.backups.types import Move, MoveRequest
from decube.cli.kubernetes.options import Session
from decube.cli.orchestrator.operations import api
from decube.cli.orchestrator.volume_inventory import read_inventory
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list
from decube.cli.terminal.table import escape_controls
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound
from decube.kit.tasks import run_all
from decube.kit.text import count_of
from decube.kube.validation.formats import dns_label_error, subdomain
from decube.model.timestamps import rfc3339

Claim = tuple[str, str]
"""A namespace and a name."""
_QUEUED_MAX: Final = 3
"""For each namespace, in which the server accepts only a few unfinished operations."""
_AGE_UNITS: Final = (("day", 86400), ("hour", 3600), ("minute", 60))


async def select_claims(session: Session, name: str, node: str) -> list[Claim]:
    """Return the claim that a user has named, also by its volume, or all of a node."""
    if bool(name) == bool(node):
        raise Invalid("name either a claim, or a node with --from")
    if name and not name.startswith("pvc-"):
        namespace, _, claim = name.rpartition("/")
        if subdomain(claim) or dns_label_error(namespace := namespace or session.namespace):
            raise Invalid(f"{name[:100]!r} is not the name of a claim")
        return [(namespace, claim)]
    bound = [local for local in await read_inventory(session.api) if local.is_bound]
    found = [local for local in bound if local.name == name or local.node == node]
    if node and not found:
        raise NotFound(f"the node {node} has no bound volume", hint="see `decube volumes list`")
    parts = (local.record.claim.partition("/") for local in found)
    return sorted((namespace, claim) for namespace, _, claim in parts) or [
        (session.namespace, name)
    ]


async def plan_moves(
    session: Session, claims: Sequence[Claim], request: MoveRequest, *, skips_errors: bool = False
) -> list[Move]:
    """Return the moves of these claims, each once. It changes nothing."""
    plans, failure = list[Move](), None
    for namespace, claim in claims:
        if not any(plan.namespace == namespace and claim in plan.claims for plan in plans):
            try:
                dry_run = replace(request, volume=claim, is_dry_run=True)
                plans.append(await _post(session, namespace, dry_run))
            except (Conflict, Invalid, NotFound) as error:
                if not skips_errors:
                    raise
                report(f"{namespace}/{claim} stays: {escape_controls((failure := error).message)}")
    if failure and not plans:
        raise Conflict("none of the volumes can leave its node")
    return plans


async def run_moves(session: Session, plans: Sequence[Move], *, wait: bool = True) -> list[Move]:
    """Run moves one after the other, up to the first that does not succeed."""
    moves = []
    for plan in plans:
        request = replace(plan.request, is_dry_run=False, backup=plan.backup)
        moves.append(move := await _post(session, plan.namespace, request))
        if wait:
            moves[-1] = move = await _follow(session, move)
            if move.phase != "Succeeded":
                break
    return moves


async def run_recoveries(session: Session, plans: Sequence[Move], *, wait: bool) -> list[Move]:
    """Run all recoveries at once: the pods of one may need the volumes of another."""
    slots = defaultdict[str, asyncio.Semaphore](lambda: asyncio.Semaphore(_QUEUED_MAX))

    async def run(plan: Move) -> Move:
        async with slots[plan.namespace]:
            request = replace(plan.request, is_dry_run=False, backup=plan.backup)
            try:
                move = await _post(session, plan.namespace, request)
            except (Conflict, Invalid, NotFound) as error:
                return replace(plan, request=request, phase="Failed", errors=(error.message,))
            return await _follow(session, move, has_bar=len(plans) == 1) if wait else move

    return list(await run_all(*map(run, plans)))


def describe_plan(move: Move) -> str:
    """Say in one line what a move does."""
    text = f"{_subject(move)} {_destination(move)}"
    if move.backup_at is not None:
        text += f", with the backup of {rfc3339(move.backup_at)} ({format_age(move.backup_at)} old)"
    if empty := [volume.name for volume in move.volumes if volume.starts_empty]:
        text += f"; the backup has no files of {', '.join(empty)}"
    text = "; ".join((text, *map(escape_controls, move.notes)))
    return f"{text}; this restarts {', '.join(move.pods)}" if move.pods else text


def print_moves(moves: Sequence[Move], output: str) -> None:
    """Print plans or results."""
    if output in ("json", "yaml"):
        print_list("moves", msgspec.to_builtins(moves), output)
        return
    for move in moves:
        for line in [move.id] if output == "name" else describe_result(move):
            print_line(line)


def require_success(moves: Sequence[Move]) -> None:
    """Raise `DecubeError` if a move has ended with anything but success."""
    if failed := [move for move in moves if not move.is_active and move.phase != "Succeeded"]:
        hint = "the old files are unchanged: repeat the command"
        if failed[0].phase == "Partial":
            hint = f"see `decube why pod/NAME -n {failed[0].namespace}`; the old copies stay"
        errors = (f"{_subject(move)}: {'; '.join(move.errors)}" for move in failed)
        raise DecubeError("; ".join(errors), hint=hint)


def format_age(time: datetime) -> str:
    """Return the time since then, such as "5 hours"."""
    return format_period((SystemClock().now() - time).total_seconds())


def format_period(period_s: float, to_whole: Callable[[float], int] = int) -> str:
    """Return a length of time in its largest suitable unit."""
    age_s = max(0, int(period_s))
    unit, unit_s = next((pair for pair in _AGE_UNITS if age_s >= 2 * pair[1]), ("second", 1))
    return count_of(to_whole(age_s / unit_s), unit)


async def _post(session: Session, namespace: str, request: MoveRequest) -> Move:
    return msgspec.convert(await api.call(session, "POST", f"{namespace}/move", request), Move)


async def _follow(session: Session, move: Move, *, has_bar: bool = True) -> Move:
    ended = await api.wait(session, move, title=_subject(move), has_bar=has_bar)
    return ended if isinstance(ended, Move) else move


def _subject(move: Move) -> str:
    return ", ".join(f"{move.namespace}/{volume.name}" for volume in move.volumes)


def _destination(move: Move) -> str:
    if move.new_kind:
        return f"to the kind {move.new_kind}"
    return f"from {move.source} to {move.target}"


def describe_result(move: Move) -> list[str]:
    """Return the lines that say what a move would do, or has done."""
    if move.request.is_dry_run:
        verb = "recover" if move.backup else "convert" if move.new_kind else "move"
        return [f"would {verb} {describe_plan(move)}"]
    if move.is_active:
        return [f"{_subject(move)}: see `decube backups show {move.id} -n {move.namespace}`"]
    if move.phase == "Failed":
        return []
    line = f"{'converted' if move.new_kind else 'moved'} {_subject(move)} {_destination(move)}"
    if move.backup_at is not None:
        line = f"recovered {_subject(move)} on {move.target}: the data is "
        line += f"{format_age(move.backup_at)} old, from the backup {move.backup}"
    elif move.stop_s is not None:
        line += f"; the pods were stopped for {move.stop_s:g} s"
    kept = () if move.is_source_deleted else move.volumes
    remove = f"the old copy stays on {move.source} until `decube volumes remove"
    return [
        line,
        *map(escape_controls, move.notes),
        *(f"{remove} {volume.source}`" for volume in kept),
    ]
