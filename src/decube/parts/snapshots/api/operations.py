"""The description of the snapshot routes for OpenAPI."""

from __future__ import annotations

from decube.parts.snapshots.api import shapes
from decube.parts.snapshots.service import PAGE_LIMIT_DEFAULT, PAGE_LIMIT_MAX
from decube.parts.snapshots.types import (
    NAME_LENGTH_MAX,
    SnapshotProgress,
    SnapshotVerification,
    SnapshotView,
)
from decube.serving.rest.operations import BODY_ERRORS, PRINTABLE, Operation, Schema, json_of
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routes import Description

_TYPES = (
    shapes.SnapshotCreation,
    shapes.SnapshotCreated,
    shapes.SnapshotFound,
    shapes.SnapshotList,
    shapes.SnapshotRestore,
    shapes.SnapshotRestored,
    SnapshotProgress,
    SnapshotVerification,
    SnapshotView,
)

_PARAMETERS: dict[str, Schema] = {
    "snapshot_id": {
        "name": "id",
        "in": "path",
        "required": True,
        "description": (
            "The snapshot's id, such as `snap-20260131T120000000Z-1f2e3d4c`, or its name if no "
            "other snapshot has it."
        ),
        "schema": {"type": "string", "minLength": 1},
    },
    "snapshots_limit": {
        "name": "limit",
        "in": "query",
        "description": f"Most snapshots on a page; 0 means {PAGE_LIMIT_DEFAULT}.",
        "schema": {"type": "integer", "minimum": 0, "maximum": PAGE_LIMIT_MAX},
    },
    "wait": {
        "name": "wait",
        "in": "query",
        "description": "Whether to wait until the snapshot is completed (the default).",
        "schema": {"type": "boolean"},
    },
}

_LOCATION = (401, 403, 404, 429, 503)
_SNAPSHOT = (*_LOCATION, 422)
_BYTES: Schema = {"type": "string", "format": "binary"}


_OPERATIONS = (
    Operation(
        method="get",
        path="/api/v1/snapshots",
        name="listSnapshots",
        summary="List snapshots",
        description=(
            "All snapshots in the location, the newest first, and those that this server is "
            "creating or recently failed to create."
        ),
        parameters=("snapshots_limit", "continue"),
        answers=json_of(shapes.SnapshotList),
        errors=_LOCATION,
    ),
    Operation(
        method="post",
        path="/api/v1/snapshots",
        name="createSnapshot",
        summary="Create a snapshot",
        description=(
            "A snapshot contains the store at one revision; writes continue. 409 while another "
            "one is created. With `wait=false` the response is a 202 with the status `creating`: "
            "read the snapshot by its id later. The creation continues if the client disconnects. "
            "With the backend `etcd`, 410 if that revision was compacted: try again."
        ),
        parameters=("wait",),
        body=shapes.SnapshotCreation,
        example={"name": "before-upgrade", "metadata": {"by": "admin"}},
        body_required=False,
        status=201,
        also=(202,),
        answers=json_of(shapes.SnapshotCreated),
        errors=(409, 410, *BODY_ERRORS, *_LOCATION),
    ),
    Operation(
        method="get",
        path="/api/v1/snapshots/{id}",
        name="getSnapshot",
        summary="Read a snapshot",
        parameters=("snapshot_id",),
        answers=json_of(shapes.SnapshotFound),
        errors=_SNAPSHOT,
    ),
    Operation(
        method="delete",
        path="/api/v1/snapshots/{id}",
        name="deleteSnapshot",
        summary="Delete a snapshot with all its chunks",
        description="A missing snapshot is not an error. 409 while it is in use.",
        parameters=("snapshot_id",),
        answers=json_of(Deleted),
        errors=(409, *_LOCATION),
    ),
    Operation(
        method="get",
        path="/api/v1/snapshots/{id}/status",
        name="getSnapshotStatus",
        summary="Read the progress of a creation, verification or restore",
        parameters=("snapshot_id",),
        answers=json_of(SnapshotProgress),
        errors=_SNAPSHOT,
    ),
    Operation(
        method="post",
        path="/api/v1/snapshots/{id}/verify",
        name="verifySnapshot",
        summary="Read a whole snapshot and check every hash",
        description="For a damaged snapshot, `valid` is false.",
        parameters=("snapshot_id",),
        answers=json_of(SnapshotVerification),
        errors=_LOCATION,
    ),
    Operation(
        method="post",
        path="/api/v1/snapshots/{id}/restore",
        name="restoreSnapshot",
        summary="Restore a snapshot in place",
        description=(
            "The store then contains the data of the snapshot, at a revision above every earlier "
            "one. Earlier revisions are compacted, and watches end. Nothing changes if the "
            "snapshot is damaged (422 `damaged`) or cannot be decrypted (403), or with the backend "
            "`etcd` (400). An empty body means all checks."
        ),
        parameters=("snapshot_id",),
        body=shapes.SnapshotRestore,
        example={"skip_hash_check": False},
        body_required=False,
        answers=json_of(shapes.SnapshotRestored),
        errors=(409, *BODY_ERRORS, *_LOCATION),
    ),
    Operation(
        method="get",
        path="/api/v1/snapshots/{id}/archive",
        name="downloadSnapshot",
        summary="Download a snapshot as a tar archive",
        parameters=("snapshot_id",),
        answers=(("application/x-tar", _BYTES),),
        errors=_SNAPSHOT,
    ),
    Operation(
        method="put",
        path="/api/v1/snapshots/{id}/archive",
        name="uploadSnapshot",
        summary="Upload a snapshot that was downloaded",
        description="Every size and hash is checked. 409 if the snapshot exists. Needs the id.",
        parameters=("snapshot_id",),
        raw_body="application/octet-stream",
        status=201,
        answers=json_of(shapes.SnapshotCreated),
        errors=(409, 415, *_SNAPSHOT),
    ),
)


def _add_rules(schemas: dict[str, Schema], annotations: Schema) -> None:
    """Add the rules that the types do not contain; `annotations` are those of metadata."""
    properties = schemas["SnapshotCreation"]["properties"]
    properties["name"] |= {"pattern": f"^{PRINTABLE}*$", "maxLength": NAME_LENGTH_MAX}
    properties["metadata"] |= annotations


SNAPSHOT_ROUTES = Description(
    operations=_OPERATIONS, parameters=_PARAMETERS, types=_TYPES, add_rules=_add_rules
)
