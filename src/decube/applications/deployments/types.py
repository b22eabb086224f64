"""The requests for deployments, and the operation that the leader runs for each."""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec.structs import replace

from decube.applications.origin import Origin
from decube.applications.variables.types import VariableChanges
from decube.kit.errors import Conflict, DecubeError, Denied, Invalid, NotFound, Unavailable
from decube.operations.types import Operation
lazy from decube.model.operations import OperationStatus

DEPLOYMENTS_PATH: Final = "/decube/v1/deployments"
TIMEOUT_S_DEFAULT: Final = 600.0
TIMEOUT_S_MAX: Final = 7 * 86400.0
SOURCE_FILES_MAX: Final = 50
_RESTARTED_MAX: Final = 10_000
_OBJECTS_MAX: Final = 2000
_LOGINS_MAX: Final = 100
_ERRORS: Final = {kind.code: kind for kind in (Conflict, Denied, Invalid, NotFound, Unavailable)}

Stage = Literal["applying", "pruning", "restoring", "ending"]
"""`pruning` follows if all workloads are ready, and else `restoring`. `ending` frees the lock."""
_Timeout = Annotated[float, msgspec.Meta(gt=0, le=TIMEOUT_S_MAX)]
_Replicas = Annotated[int, msgspec.Meta(ge=0, le=9999)]
_SecretName = Annotated[str, msgspec.Meta(pattern=r"^[-a-z0-9]+\.registry-[-a-z0-9]+$")]


class SourceFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A Compose file as it is written. `text` is empty if it is too large or was a pipe."""

    name: Annotated[str, msgspec.Meta(max_length=1024)]
    text: str = ""


class Sources(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What the objects were made from."""

    commit: Annotated[str, msgspec.Meta(pattern=r"^([0-9a-f]{40,64}(-dirty)?)?$")] = ""
    """That of Git, with `-dirty` after it if the project has uncommitted changes."""
    files: Annotated[tuple[SourceFile, ...], msgspec.Meta(max_length=SOURCE_FILES_MAX)] = ()


class DeploymentRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The next revision of an application."""

    objects: Annotated[list[dict[str, Any]], msgspec.Meta(min_length=1, max_length=_OBJECTS_MAX)]
    """All of its objects, each with the label `decube.io/application`."""
    flags: dict[str, Any] = {}
    """The options that later deployments keep."""
    origin: Origin | None = None
    """The files that later deployments keep, and the identity of the project."""
    sources: Sources = Sources()
    """Its commit and its Compose files, which the revision records."""
    variables: VariableChanges | None = None
    """What it has taken from the user's machine. This needs the right to update `variables`."""
    logins: Annotated[dict[_SecretName, str], msgspec.Meta(max_length=_LOGINS_MAX)] = {}
    """The new `.dockerconfigjson` of Secrets for registries, in base64, by their names."""
    consents: tuple[str, ...] = ()
    """The codes of the consequences to which the user has agreed."""
    timeout_s: _Timeout = TIMEOUT_S_DEFAULT
    """The time for all workloads to become ready."""


class RollbackRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A return to an earlier revision."""

    to: int | None = None
    """Its number; by default the previous one that has worked."""
    is_trusted: bool = False
    """Whether to apply it also if this cluster has not rolled it out as it is now."""
    timeout_s: _Timeout = TIMEOUT_S_DEFAULT
    """The time for all workloads to become ready."""


class RemovalRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The end of an application and of its history."""

    volumes: bool = False
    """Whether its claims are deleted too, except external ones."""


class RestartRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The services that restart; by default all that keep running."""

    services: Annotated[tuple[str, ...], msgspec.Meta(max_length=_OBJECTS_MAX)] = ()
    keep_files: bool = False
    """Whether one replica of each service restarts in place, rather than all being replaced."""
    restarted: Annotated[tuple[str, ...], msgspec.Meta(max_length=_RESTARTED_MAX)] = ()
    """The `pods` of the earlier answers. With `keep_files`, ask again until an answer has none."""


class ScaleRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The replicas of services, which last until those in the file change."""

    replicas: Annotated[dict[str, _Replicas], msgspec.Meta(min_length=1, max_length=_OBJECTS_MAX)]


class ChangedWorkloads(msgspec.Struct, frozen=True):
    """The references, such as `deployment/web`, of workloads whose pods now follow."""

    workloads: list[str]
    pods: list[str] = []
    """The names of their pods whose containers restart in place."""


class Removal(msgspec.Struct, frozen=True, kw_only=True):
    """A removal, with the references of the objects once the leader has selected them."""

    volumes: bool
    deleted: tuple[str, ...] = ()
    kept: tuple[str, ...] = ()


class PublicSecrets(msgspec.Struct, frozen=True):
    """The Secrets of an application and of its domains, with no other value than certificates."""

    items: list[dict[str, Any]]


class PinnedRevision(msgspec.Struct, frozen=True):
    """A revision with the hash of its objects, since every editor can write its ConfigMap."""

    number: int
    digest: str


class Report(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line for the user, or with `diagnosis` the causes of the object that `text` names."""

    text: str
    diagnosis: dict[str, Any] | None = None


class Deployment(Operation, frozen=True, kw_only=True, tag=True):
    """The rollout of a revision. The leader runs it as `user`, with `groups` and `extra`.

    It stays active after a cancellation, until `previous` runs again. A `removal` has a revision
    without objects, which is only its lock.
    """

    application: str
    is_rollback: bool = False
    removal: Removal | None = None
    revision: PinnedRevision
    previous: PinnedRevision | None = None
    """The last revision that has worked in this namespace, to which a failure returns."""
    domains: tuple[str, ...] = ()
    ports: tuple[tuple[int, str], ...] = ()
    """Those of its revision, which no other application can take while it is active."""
    is_repeated: bool = False
    """Whether it has the content of `previous`, which then remains the running revision."""
    follows_interruption: bool = False
    """Whether whoever ran the deployment before it may still be at work."""
    timeout_s: float = TIMEOUT_S_DEFAULT
    groups: tuple[str, ...] = ()
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()
    stage: Stage = "applying"
    earlier: dict[str, int] | None = None
    """The uids of the Jobs and pods from before the stage, the latter with their restarts."""
    has_converged: bool = False
    """Whether its revision runs, once the stage is `ending`."""
    reports: tuple[Report, ...] = ()
    """The latest of `report_count` reports."""
    report_count: int = 0
    error_code: str = ""
    """The kind of the first of `errors`, such as `unavailable` after its timeout."""

    @property
    def subject(self) -> str:
        """Its application."""
        return self.application

    @property
    def command(self) -> str:
        """The command that shows the application."""
        return f"decube apps status {self.application} -n {self.namespace}"

    @property
    def cancel_obstacle(self) -> str:
        """Why it is too late for a cancellation, or ""."""
        if self.removal:
            return "nothing can bring back what a removal has deleted"
        if self.stage == "applying":
            return f"{self.cancelled_by} has already done that" if self.cancelled_by else ""
        return "it is already rolling back" if self.errors else "its revision is already running"

    @property
    def running_number(self) -> int:
        """The revision that runs after a success."""
        return self.previous.number if self.previous and self.is_repeated else self.revision.number

    def status(self) -> OperationStatus:
        """Return what users see of all operations."""
        status = super().status()
        if self.removal:
            status = replace(status, notes=("it is a removal", *self.notes))
        if not self.is_active:
            return status
        step = f"rolling out revision {self.revision.number}"
        if self.removal:
            step = "removing the application"
        elif self.errors or self.cancelled_by:
            step = f"restoring revision {self.previous.number}" if self.previous else "stopping"
        return replace(status, step=step, cancel_obstacle=self.cancel_obstacle)

    def reports_after(self, count: int) -> tuple[Report, ...]:
        """Return the reports that follow the first `count`, as far as they are kept."""
        return self.reports[max(0, len(self.reports) - (self.report_count - count)) :]

    def require_success(self) -> None:
        """Raise the `DecubeError` that has ended it, if any. Its hint says what runs now."""
        if self.phase != "Succeeded":
            kind = _ERRORS.get(self.error_code, DecubeError)
            raise kind(self.errors[0], hint="; ".join(self.notes) or f"see `{self.command}`")
