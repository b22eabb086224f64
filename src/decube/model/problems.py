"""A problem that needs an operator's attention, as the web page and the commands show it."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

LEADER_LACKS_PART: Final = "LeaderLacksPart"
"""The reason of the problem that the leader runs no jobs or no controllers."""
NO_LEADER: Final = "NoLeader"
SECRET_SKIPPED: Final = "SecretSkipped"  # noqa: S105 - a reason
MAINTENANCE_FAILED: Final = "MaintenanceFailed"
EARLIER_LOCATION_FAILED: Final = "EarlierLocationFailed"
PACKAGE_REPLACED: Final = "PackageReplaced"
NO_COPY: Final = "NoCopy"
BACKUPS_TURNED_ON: Final = "BackupsTurnedOn"
DISK_FULL: Final = "DiskFull"
MEMORY_LOW: Final = "MemoryLow"
FULL_STORE_STEP: Final = (
    "delete data, or raise etcd.quota_backend_bytes; `decube manual limits` says when to "
    "compact and to disarm the alarm yourself"
)
ALARM_STEP: Final = (
    f"{FULL_STORE_STEP}. If `decube migrate` has raised it, use the new store instead"
)


def lost_machine_step(name: str) -> str:
    """Return what alerts and `doctor` advise for a machine that does not come back."""
    return (
        f"if it is gone for good, run `decube nodes retire {name} --now`, and "
        f"`decube volumes recover --from {name}` if it had volumes"
    )


class Problem(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What is wrong with one object, and what to do next.

    `resource` is the plural name in the object's API, and `group` its API group if Kubernetes' API
    serves it. `reason` is a short CamelCase word, like that of a condition. `since` is RFC 3339.
    `title` is a better label than a `name` that is only an id. `source` is the area of the server
    that reports it, such as `runs` or `snapshots`. `cause` is the `subject` of the root cause, if
    that is another object.
    """

    kind: str
    resource: str
    name: str
    namespace: str = ""
    group: str | None = None
    severity: Literal["error", "warning"]
    reason: str
    message: str
    next_step: str = ""
    since: str = ""
    title: str = ""
    source: str = ""
    cause: str = ""

    @property
    def subject(self) -> str:
        """The object, like `Deployment shop/web`, or `Run ID (JOB)`."""
        path = f"{self.namespace}/{self.name}" if self.namespace else self.name
        return f"{self.kind} {path}" + (f" ({self.title})" if self.title else "")


class ProblemList(msgspec.Struct, frozen=True, kw_only=True):
    """The first problems that a user may see, errors before warnings.

    `errors` and `warnings` count all that match, also those beyond the limit. `hidden_sources` are
    the areas of which this user may see nothing.
    """

    problems: list[Problem]
    errors: int
    warnings: int
    hidden_sources: list[str]
