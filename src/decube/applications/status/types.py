"""The status of an application, as the API returns it and `decube apps status` prints it."""

from __future__ import annotations

from typing import Final, Literal, get_args

import msgspec

from decube.applications.notes import Note

APPLICATIONS_PATH: Final = "/decube/v1/applications"
HELD_DETAIL: Final = "held"
"""Of a service in a restored copy that nobody has started."""

ApplicationState = Literal["ready", "not ready", "deploying", "interrupted", "unknown"]
Outcome = Literal["survives", "recovers", "unknown", "fails"]
"""`recovers` is interrupted, and returns by itself. `fails` needs the machine, or a person."""
OUTCOMES: Final[tuple[Outcome, ...]] = get_args(Outcome)
"""From the best to the worst."""


class ServiceStatus(msgspec.Struct, frozen=True, kw_only=True):
    """One service. `workload` is like `deployment/web`, and `detail` like "2 of 2 ready"."""

    name: str
    workload: str
    image: str
    is_ready: bool
    detail: str


class RevisionStatus(msgspec.Struct, frozen=True, kw_only=True):
    """One deployment or rollback. The fields from `author` on are empty if they are not known.

    `files` are the names of its Compose files, and the Secret `files_secret` has their text.
    """

    number: int
    state: str
    time: str
    note: str
    author: str = ""
    commit: str = ""
    files: tuple[str, ...] = ()
    files_secret: str = ""


class Effect(msgspec.Struct, frozen=True):
    """What the loss of a machine does to a service, a volume or a domain, and what would help."""

    subject: str
    outcome: Outcome
    detail: str
    remedy: str = ""


class MachineLoss(msgspec.Struct, frozen=True, kw_only=True):
    """The loss of one machine, with the worst effect first. `machine` is empty for any other."""

    machine: str
    outcome: Outcome
    effects: list[Effect] = []


class Survival(msgspec.Struct, frozen=True, kw_only=True):
    """Whether an application outlives each machine, provided that all `conditions` hold.

    `outcome` is the worst of the machines, and `summary` says it after the application's name.
    """

    outcome: Outcome
    summary: str
    machines: list[MachineLoss] = []
    conditions: list[str] = []


class ApplicationStatus(msgspec.Struct, frozen=True, kw_only=True):
    """An application. `revision` is the one that runs, and `revisions` has the oldest first.

    The `state` is `unknown` if a revision is damaged, which `warnings` then names. Lists of
    applications have neither `notes` nor `survival`.
    """

    name: str
    namespace: str
    state: ApplicationState
    revision: int = 0
    urls: list[str] = []
    services: list[ServiceStatus] = []
    warnings: list[str] = []
    revisions: list[RevisionStatus] = []
    notes: list[Note] = []
    survival: Survival | None = None


class ApplicationStatusList(msgspec.Struct, frozen=True, kw_only=True):
    """Applications, sorted by namespace and name."""

    applications: list[ApplicationStatus]
