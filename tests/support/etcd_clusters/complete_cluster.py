"""Whether a managed etcd cluster is complete: all its machines vote and have the same data."""

from __future__ import annotations

import http.client
import json
import re
import time
from threading import Event
from typing import TYPE_CHECKING, Final

from tests.support.etcd_clusters.checked_load import RejectedError, call

from decube.etcd_clusters.maintenance.healer import COOL_DOWN_S

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from tests.support.etcd_clusters.separate_machines import SeparateMachine, SeparateMachines

# A cluster whose machines all work is complete again within this time.
HEALED_S_MAX: Final = 45.0
_LINES_MAX: Final = 60
_POLL_INTERVAL_S: Final = 0.25
_NO_RESPONSE: Final = (OSError, http.client.HTTPException, RejectedError)
_ANY_KEY: Final = {"key": "AA==", "count_only": True}
_REMOVAL: Final = re.compile(r"(\S+) (is removed in|does not respond, and counts as dead in) \d+ s")


def wait_until_complete(machines: SeparateMachines) -> float:
    """Wait until all machines vote and have the same data. Returns how long that took.

    It may take longer only while the managers say why, and that is true.
    """
    began_s = time.monotonic()
    while troubles := _troubles(machines):
        waited_s = time.monotonic() - began_s
        if waited_s > HEALED_S_MAX:
            reason = _reason(machines)
            is_explained = waited_s < HEALED_S_MAX + COOL_DOWN_S and _is_true(reason, machines)
            assert is_explained, f"after {waited_s:.0f} s {troubles}; the managers say: {reason!r}"
        Event().wait(_POLL_INTERVAL_S)
    return time.monotonic() - began_s


def _reason(machines: SeparateMachines) -> str:
    """Return what the next change of the managers waits for."""
    return machines.machines[0].waits_for


def _is_true(reason: str, machines: SeparateMachines) -> bool:
    """Whether a member waits for its removal whose machine is really gone."""
    found = _REMOVAL.match(reason)
    return found is not None and found[1] not in machines.names


def _troubles(machines: SeparateMachines) -> str:
    """Return why the cluster is not complete."""
    missing = [machine.name for machine in machines.machines if not machine.is_voting]
    if missing:
        return f"{', '.join(missing)} cannot vote"
    try:
        members = call(machines.urls[0], "cluster/member/list", {})["members"]
        names = sorted(member.get("name", "") for member in members)
        if names != machines.names:
            return f"the members are {names}"
        hashes = _hashes(machines.urls)
    except _NO_RESPONSE as error:
        return repr(error)
    return "" if len(hashes) == 1 else f"the data differs: {hashes}"


def _hashes(urls: Sequence[str]) -> set[tuple[int, int]]:
    """Return the hashes of all members' data at one revision, with the compacted revision."""
    revision = call(urls[0], "kv/range", _ANY_KEY)["header"]["revision"]
    found = set()
    for url in urls:
        # After this the member has applied the revision.
        call(url, "kv/range", _ANY_KEY)
        hashed = call(url, "maintenance/hashkv", {"revision": revision})
        found.add((hashed["hash"], int(hashed.get("compact_revision", 0))))
    return found


def log_sizes(machines: Sequence[SeparateMachine]) -> dict[SeparateMachine, int]:
    """Return the present ends of the managers' logs."""
    return {
        machine: machine.log.stat().st_size if machine.log.exists() else 0 for machine in machines
    }


def logged_since(sizes: Mapping[SeparateMachine, int], all_of: Sequence[SeparateMachine]) -> str:
    """Return what the managers have logged since then, without details."""
    return "\n".join(line for machine in all_of for line in _lines(machine, sizes.get(machine, 0)))


def _lines(machine: SeparateMachine, start: int) -> Iterator[str]:
    if machine.log.exists():
        with machine.log.open("rb") as log:
            log.seek(start)
            lines = [_line(machine.name, line) for line in log]
        yield from [line for line in lines if line][-_LINES_MAX:]


def _line(name: str, line: bytes) -> str:
    try:
        fields = json.loads(line)
    except ValueError:
        return f"{name} {line.decode(errors='replace').rstrip()}"
    if fields["level"] == "debug" or (fields["logger"] == "etcd" and fields["level"] == "info"):
        return ""
    moment, event = fields.pop("timestamp")[11:23], fields.pop("event")
    details = {key: value for key, value in fields.items() if key not in ("level", "logger")}
    return f"{name} {moment} {event} {details or ''}"
