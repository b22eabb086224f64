"""Runs a sequence on both servers, and shortens one that shows a difference."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING, NamedTuple

from google.protobuf import text_format
from tests.conformance.differential.requests import Requests, Step
from tests.conformance.differential.sides import Side
from tests.conformance.differential.turns import ENTRIES

from decube.pb.etcd import election_pb2, lock_pb2
from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

WATCH_CHANCE = 0.01
WATCHERS_MAX = 20
SHRINK_RUNS_MAX = 80

WATCH = "Watch.Watch"
Servers = tuple[str, str]
"""Addresses of DeCube and of a real etcd, both with empty stores."""


class Difference(NamedTuple):
    """The steps up to the first difference, and both responses."""

    steps: list[Step]
    ours: str
    real: str


def compare(
    servers: Servers,
    steps: Iterable[Step],
    requests: Requests,
    connect: Callable[[str], Side] = Side,
) -> Difference | None:
    """Run the steps on both servers, compare watches last, and return the first difference."""
    with ExitStack() as stack:
        ours, real = (stack.enter_context(connect(address)) for address in servers)
        done: list[Step] = []
        for step in steps:
            if step.call in ENTRIES and real.would_wait(step):
                continue
            done.append(step)
            if step.call == WATCH:
                for side in (ours, real):
                    side.watch(step.request, step.user)  # type: ignore[arg-type] # of a watch step
                continue
            reply, _ = ours.run(step)
            expected, response = real.run(step)
            if reply != expected:
                return Difference(done, reply, expected)
            if response is not None and hasattr(response, "header"):
                observed = requests.observed
                observed.revision = max(observed.revision, response.header.revision)
                if step.call == "KV.Compact":
                    observed.compacted = step.request.revision  # type: ignore[attr-defined]
                elif step.call == "Election.Campaign":
                    observed.leader = response.leader  # type: ignore[attr-defined]
        return _compare_watches(done, ours, real)


def _compare_watches(done: list[Step], ours: Side, real: Side) -> Difference | None:
    revision = real.revision()
    for index, (one, other) in enumerate(zip(ours.watchers, real.watchers, strict=True)):
        history, expected = one.history(revision), other.history(revision)
        if history != expected:
            where = [f"watcher {index}"]
            return Difference(done, "\n".join(where + history), "\n".join(where + expected))
    return None


def random_steps(requests: Requests, count: int) -> Iterator[Step]:
    """Make that many steps, some of which open watchers."""
    watchers = 0
    for _ in range(count):
        if watchers < WATCHERS_MAX and requests.chance(WATCH_CHANCE):
            watchers += 1
            yield Step(WATCH, requests.watch())
        else:
            yield requests.step()


def shrink(steps: Sequence[Step], differs: Callable[[Sequence[Step]], bool]) -> Sequence[Step]:
    """Leave out what the difference does not need: halves first, single steps last."""
    size, runs = len(steps) // 2, 0
    while size:
        start = 0
        while start < len(steps) and runs < SHRINK_RUNS_MAX:
            shorter = [*steps[:start], *steps[start + size :]]
            runs += 1
            if shorter and differs(shorter):
                steps = shorter
            else:
                start += size
        size //= 2
    return steps


def written(steps: Iterable[Step]) -> str:
    """Write steps as text, for a regression test."""
    return "\n".join(
        f"{call}{user and f'@{user}'} {text_format.MessageToString(request, as_one_line=True)}"
        for call, request, user in steps
    )


def read(text: str) -> list[Step]:
    """Read the text of `written`."""
    return [_step(line) for line in text.strip().splitlines()]


def _step(line: str) -> Step:
    sent, _, request = line.strip().partition(" ")
    call, _, user = sent.partition("@")
    method = call.partition(".")[2]
    names = {
        "Compact": "CompactionRequest",
        "RangeStream": "RangeRequest",
        "Watch": "WatchCreateRequest",
    }
    prefix = "Auth" if method.startswith(("User", "Role")) else ""
    module = {"Lock": lock_pb2, "Election": election_pb2}.get(call.partition(".")[0], pb)
    message = getattr(module, names.get(method, f"{prefix}{method}Request"))()
    return Step(call, text_format.Parse(request, message), user)
