"""The Deployment that describes a replicated PostgreSQL service (design note 0131).

It has the service's usual template, but no replicas. The leader derives a CloudNativePG Cluster
from it, and reports in an annotation. So all that reads a Deployment can judge the database.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Literal, cast

import msgspec

from decube.kube.metadata import annotations_of, labels_of
from decube.kube.workloads import HELD

if TYPE_CHECKING:
    from decube.kube.metadata import AnyObject, Object

DATABASE_LABEL: Final = "decube.io/postgres"
"""On the Deployment, and on all that is derived from it: the name of the Cluster."""
SPEC_ANNOTATION: Final = "decube.io/postgres-spec"
STATUS_ANNOTATION: Final = "decube.io/postgres-status"
STOPPED_ANNOTATION: Final = "decube.io/postgres-stopped"
CLUSTER_SUFFIX: Final = "-pg"
"""Follows the Deployment's name in that of the Cluster."""

type State = Literal[
    "Starting", "Copying", "Ready", "Degraded", "Unavailable", "Stopped", "Single", "Failed"
]


class DatabaseSpec(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the Cluster needs beside the template. Users can write it, so it has only these."""

    volume: str
    """The claim that has the data while the service is not replicated."""
    format: str
    """Like `17` or `17-alpine`. Only images of the same format can use the same files."""
    size: str
    claim_annotations: dict[str, str] = {}
    settings: dict[str, str] = {}
    trusts_clients: bool = False
    is_single: bool = False
    """Set by a deployment that needs the data back in `volume`."""

    @property
    def uid(self) -> int:
        """The id of the image's user and group `postgres`."""
        return 70 if self.format.endswith("alpine") else 999


class DatabaseStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Only a `Ready` database survives the loss of any machine. A `Degraded` one still commits."""

    state: State
    detail: str
    next_step: str = ""
    pod: str = ""
    """The one to look at for the cause."""
    since: str = ""
    observed: str = ""
    """The `digest_of` the Deployment to which the state applies."""
    rolled_out: str = ""
    """The last digest with which it was `Ready`."""
    has_data: bool = False
    """Whether it ever had. Then a lack of claims is no reason to start an empty database."""


def is_replicated_database(workload: AnyObject) -> bool:
    """Return whether a workload describes a replicated database."""
    return workload.get("kind") == "Deployment" and DATABASE_LABEL in labels_of(workload)


def is_stopped(deployment: AnyObject) -> bool:
    """Return whether a database is scaled to zero, or held in a copy."""
    return STOPPED_ANNOTATION in annotations_of(deployment) or HELD in labels_of(deployment)


def spec_of(deployment: AnyObject) -> DatabaseSpec | None:
    """Return the spec of a database, unless it is missing or malformed."""
    with suppress(msgspec.DecodeError):
        text = annotations_of(deployment).get(SPEC_ANNOTATION, "")
        return msgspec.json.decode(text, type=DatabaseSpec)
    return None


def last_status_of(deployment: AnyObject) -> DatabaseStatus:
    """Return what the leader has reported last, perhaps for an earlier form of the Deployment."""
    with suppress(msgspec.DecodeError):
        text = annotations_of(deployment).get(STATUS_ANNOTATION, "")
        return msgspec.json.decode(text, type=DatabaseStatus)
    return DatabaseStatus(state="Starting", detail="starting")


def status_of(deployment: AnyObject) -> DatabaseStatus:
    """Return the status of a database as its Deployment is now."""
    status = last_status_of(deployment)
    if status.observed == digest_of(deployment):
        return status
    return DatabaseStatus(state="Starting", detail="starting")


def status_to_save(deployment: AnyObject) -> str:
    """Return the annotation for a backup, which must not call a restored database ready."""
    has_data = last_status_of(deployment).has_data
    status = DatabaseStatus(state="Starting", detail="starting", has_data=has_data)
    return msgspec.json.encode(status).decode()


def is_rolled_out(status: DatabaseStatus) -> bool:
    """Return whether a database is as requested. A dead machine must not block all deployments."""
    is_unchanged = status.rolled_out == status.observed
    return status.state in ("Ready", "Stopped") or (status.state == "Degraded" and is_unchanged)


def digest_of(deployment: AnyObject) -> str:
    """Return a text that changes with all that a user asks of a database, and after a restore."""
    uid, spec = deployment["metadata"].get("uid"), annotations_of(deployment).get(SPEC_ANNOTATION)
    request = (uid, spec, is_stopped(deployment), cast("Object", deployment)["spec"]["template"])
    return hashlib.sha256(msgspec.json.encode(request, order="sorted")).hexdigest()[:10]
