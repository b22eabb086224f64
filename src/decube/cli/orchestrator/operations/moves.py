"""Requests, follows and prints moves of volumes, for `decube volumes` and `decube drain`."""

import sys
from collections.abc import Sequence
from datetime import datetime
from typing import Final

import msgspec
from msgspec.structs import replace

from decube.backups.types import AnyOperation, Move, MoveRequest
from decube.cli.orchestrator.operations import api
from decube.cli.orchestrator.options import Session
from decube.cli.orchestrator.volume_inventory import read_inventory
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list
from decube.cli.terminal.table import escape_controls
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound
from decube.kit.text import count_of
from decube.kube.validation.formats import dns_label_error, subdomain
from decube.model.timestamps import rfc3339

Claim = tuple[str, str]
"""A namespace and a name."""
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


def describe_plan(move: Move) -> str:
    """Say in one line what a move does."""
    text = f"{_subject(move)} from {move.source} to {move.target}"
    if move.backup_at is not None:
        text += f", with the backup of {rfc3339(move.backup_at)} ({format_age(move.backup_at)} old)"
    if empty := [volume.name for volume in move.volumes if volume.starts_empty]:
        text += f"; the backup has no files of {', '.join(empty)}"
    return f"{text}; this restarts {', '.join(move.pods)}" if move.pods else text


def print_moves(moves: Sequence[Move], output: str) -> None:
    """Print plans or results."""
    if output in ("json", "yaml"):
        print_list("moves", msgspec.to_builtins(moves), output)
        return
    for move in moves:
        for line in [move.id] if output == "name" else _describe(move):
            print_line(line)


def require_success(moves: Sequence[Move]) -> None:
    """Raise `DecubeError` if a move has ended with anything but success."""
    for move in moves:
        if not move.is_active and move.phase != "Succeeded":
            hint = "the old files are unchanged: repeat the command"
            if move.phase == "Partial":
                hint = f"see `decube why pod/NAME -n {move.namespace}`; the old copies stay"
            raise DecubeError(f"{_subject(move)}: {'; '.join(move.errors)}", hint=hint)


def format_age(time: datetime) -> str:
    """Return the time since then, such as "5 hours"."""
    age_s = max(0, int((SystemClock().now() - time).total_seconds()))
    unit, unit_s = next((pair for pair in _AGE_UNITS if age_s >= 2 * pair[1]), ("second", 1))
    return count_of(age_s // unit_s, unit)


async def _post(session: Session, namespace: str, request: MoveRequest) -> Move:
    return msgspec.convert(await api.call(session, "POST", f"{namespace}/move", request), Move)


async def _follow(session: Session, move: Move) -> Move:
    steps = [""]

    def print_step(current: AnyOperation) -> None:
        if isinstance(current, Move) and current.step not in ("", steps[-1]):
            steps.append(current.step)
            print(f"{_subject(move)}: {escape_controls(current.step)}", file=sys.stderr)

    ended = await api.wait(session, move, print_step)
    return ended if isinstance(ended, Move) else move


def _subject(move: Move) -> str:
    return ", ".join(f"{move.namespace}/{volume.name}" for volume in move.volumes)


def _describe(move: Move) -> list[str]:
    if move.request.is_dry_run:
        return [f"would {'recover' if move.backup else 'move'} {describe_plan(move)}"]
    if move.is_active:
        return [f"{_subject(move)}: see `decube backups show {move.id} -n {move.namespace}`"]
    if move.phase == "Failed":
        return []
    line = f"moved {_subject(move)} from {move.source} to {move.target}"
    if move.backup_at is not None:
        line = f"recovered {_subject(move)} on {move.target}: the data is "
        line += f"{format_age(move.backup_at)} old, from the backup {move.backup}"
    elif move.stop_s is not None:
        line += f"; the pods were stopped for {move.stop_s:g} s"
    kept = () if move.is_source_deleted else move.volumes
    remove = f"the old copy stays on {move.source} until `decube volumes remove"
    return [line, *(f"{remove} {volume.source}`" for volume in kept)]
