"""The records of backups, restores, verifications and schedules, and the requests for them."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Annotated, Final, Literal

import msgspec

if TYPE_CHECKING:
    from collections.abc import Collection

BACKUPS_PATH: Final = "/decube/v1/backups/"
REPOSITORY_PATH: Final = "/decube/v1/backup-repository/"
LABEL: Final = r"[a-z0-9](?:[-a-z0-9]{0,61}[a-z0-9])?"
OPERATION_ID: Final = r"[0-9]{8}-[0-9]{6}-[0-9a-f]{6}"

Label = Annotated[str, msgspec.Meta(pattern=rf"\A(?:{LABEL})?\Z")]
ObjectName = Annotated[str, msgspec.Meta(pattern=r"\A(?:[a-z0-9][-.a-z0-9]{0,252})?\Z")]
Count = Annotated[int, msgspec.Meta(ge=0, le=500)]
Phase = Literal["Pending", "Running", "Succeeded", "Partial", "Failed", "Missing", "Deleting"]
"""`Partial` lacks something that `errors` names. The location lacks a `Missing` backup."""
VolumeState = Literal["Saved", "Empty", "Excluded", "Skipped", "Failed", "Restored", "Kept"]


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The base of the types that travel as JSON. Later releases may add fields."""


class Request(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The base of what clients send."""


class Owner(Record, frozen=True):
    """The owner and permissions of a volume's directory."""

    uid: int
    gid: int
    mode: int


class Volume(Record, frozen=True, kw_only=True):
    """What became of a volume. `name` is its claim, and `snapshot` restic's id of its files.

    `restored_into` is the uid of a later namespace of this name whose claim has got these files.
    """

    name: str
    state: VolumeState
    message: str = ""
    node: str = ""
    storage_class: str = ""
    snapshot: str = ""
    files: int = 0
    size_bytes: int = 0
    added_bytes: int = 0
    owner: Owner | None = None
    restored_into: str = ""


class Operation(Record, frozen=True, kw_only=True, tag_field="kind"):
    """Work of the leader in a namespace. `updated_at` advances while it runs.

    `namespace_uid` tells the namespace from earlier ones of the same name.
    """

    id: str
    namespace: str
    namespace_uid: str
    user: str
    phase: Phase = "Pending"
    created_at: datetime
    updated_at: datetime
    finished_at: datetime | None = None
    attempts: int = 0
    done_bytes: int = 0
    total_bytes: int = 0
    errors: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()

    @property
    def is_active(self) -> bool:
        """Whether it waits or runs."""
        return self.phase in ("Pending", "Running")


class Backup(Operation, frozen=True, kw_only=True, tag=True):
    """A backup. It exists once the location has its manifest, whose snapshot `manifest` names.

    `server` is set if the location is the data directory of that server.
    """

    schedule: str = ""
    location: str = ""
    server: str = ""
    manifest: str = ""
    objects: int = 0
    images: int = 0
    volumes: tuple[Volume, ...] = ()
    verified_at: datetime | None = None
    damage: str = ""

    @property
    def is_restorable(self) -> bool:
        """Whether all or some of the namespace can be restored."""
        return self.phase in ("Succeeded", "Partial")

    def belongs_to(self, namespace_uid: str, claims: Collection[str]) -> bool:
        """Return whether its files of some claims are a namespace's own, or were restored there."""
        saved = (v for v in self.volumes if v.name in claims and v.state == "Saved")
        owners = {volume.restored_into for volume in saved}
        return bool(namespace_uid) and (
            namespace_uid == self.namespace_uid or owners == {namespace_uid}
        )


class RestoreRequest(Request, frozen=True, kw_only=True):
    """What to restore and where. Without a `backup`, it is the last complete one."""

    backup: Annotated[str, msgspec.Meta(pattern=rf"\A(?:{OPERATION_ID})?\Z")] = ""
    to_namespace: Label = ""
    volume: ObjectName = ""
    to_volume: ObjectName = ""
    paths: Annotated[tuple[str, ...], msgspec.Meta(max_length=100)] = ()
    to_path: str = ""
    node: ObjectName = ""
    overwrite: bool = False
    allow_partial: bool = False


class Restore(Operation, frozen=True, kw_only=True, tag=True):
    """A restore of a backup of `namespace`. It acts as `user` with these `groups` and `extra`."""

    request: RestoreRequest
    groups: tuple[str, ...] = ()
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()
    volumes: tuple[Volume, ...] = ()
    created: int = 0
    replaced: int = 0
    kept: int = 0

    @property
    def target(self) -> str:
        """The namespace that it writes to."""
        return self.request.to_namespace or self.namespace


class VerifyRequest(Request, frozen=True, kw_only=True):
    """The backup to verify, and how much of its repositories' data to read."""

    backup: Annotated[str, msgspec.Meta(pattern=rf"\A(?:{OPERATION_ID})?\Z")] = ""
    percent: Annotated[int, msgspec.Meta(ge=0, le=100)] = 100


class Verification(Operation, frozen=True, kw_only=True, tag=True):
    """A check of a backup and of its repositories."""

    request: VerifyRequest


class MoveRequest(Request, frozen=True, kw_only=True):
    """The claim to move, with those that share its pods. Without a `node`, any suitable one."""

    volume: ObjectName
    node: ObjectName = ""
    from_backup: bool = False
    backup: Annotated[str, msgspec.Meta(pattern=rf"\A(?:{OPERATION_ID})?\Z")] = ""
    keeps_source: bool = False
    ignores_budgets: bool = False
    is_dry_run: bool = False


class MovedVolume(msgspec.Struct, frozen=True):
    """A claim, its PersistentVolume before the move, and for a recovery what the backup has."""

    name: str
    uid: str
    source: str
    saved: Volume | None = None

    @property
    def starts_empty(self) -> bool:
        """Whether it is recovered from a backup that has no files of it."""
        return self.saved is not None and self.saved.state != "Saved"


class Move(Operation, frozen=True, kw_only=True, tag=True):
    """A move of volumes from the node `source` to `target`. A recovery reads `backup` instead.

    `stop_s` is the time from the stop of `pods` until their replacements were ready.
    """

    request: MoveRequest
    source: str
    target: str
    volumes: tuple[MovedVolume, ...]
    pods: tuple[str, ...] = ()
    backup: str = ""
    backup_at: datetime | None = None
    step: str = ""
    stop_s: float | None = None
    is_source_deleted: bool = False

    @property
    def claims(self) -> set[str]:
        """The names of its claims."""
        return {volume.name for volume in self.volumes}


AnyOperation = Backup | Restore | Verification | Move


class Retention(Request, frozen=True, kw_only=True):
    """How many backups stay: the last ones, and the last of as many days, weeks and months."""

    last: Count = 3
    daily: Count = 7
    weekly: Count = 4
    monthly: Count = 6


class ScheduleRequest(Request, frozen=True, kw_only=True):
    """When to back up, and what to keep."""

    cron: Annotated[str, msgspec.Meta(max_length=200)]
    time_zone: Annotated[str, msgspec.Meta(max_length=64)] = "UTC"
    keep: Retention = Retention()


class Schedule(Record, frozen=True, kw_only=True):
    """The schedule of a namespace; without one, of all that have none of their own."""

    namespace: str
    namespace_uid: str
    user: str
    spec: ScheduleRequest
    set_at: datetime
    fired_at: datetime
    """When it last started backups, or else when it was set."""


class OperationList(Record, frozen=True, kw_only=True):
    """Operations, the newest first. `warnings` say which backups may be absent from the list."""

    operations: list[AnyOperation]
    warnings: list[str] = []


class ScheduleList(Record, frozen=True, kw_only=True):
    """Schedules, by namespace."""

    schedules: list[Schedule]
