"""The records of backups, restores, verifications and schedules, and the requests for them."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Annotated, Final, Literal

import msgspec
from msgspec import UNSET, UnsetType

from decube.operations.types import OPERATION_ID, Operation

if TYPE_CHECKING:
    from collections.abc import Collection

BACKUPS_PATH: Final = "/decube/v1/backups/"
REPOSITORY_PATH: Final = "/decube/v1/backup-repository/"
DEFAULT_SCHEDULE_USER: Final = "system:backups"
LABEL: Final = r"[a-z0-9](?:[-a-z0-9]{0,61}[a-z0-9])?"
READY_S_MAX: Final = 3600
MOVE_IS_ACTIVE: Final = "MoveIsActive"
"""The reason of a `Conflict` while another move has one of the volumes."""

Label = Annotated[str, msgspec.Meta(pattern=rf"\A(?:{LABEL})?\Z")]
ObjectName = Annotated[str, msgspec.Meta(pattern=r"\A(?:[a-z0-9][-.a-z0-9]{0,252})?\Z")]
Count = Annotated[int, msgspec.Meta(ge=0, le=500)]
VolumeState = Literal["Saved", "Empty", "Excluded", "Skipped", "Failed", "Restored", "Kept"]


def is_copy(holder: str) -> bool:
    """Return whether a `Backup.holder` is the copy on a node, `NODE:SERVER`."""
    return ":" in holder and "/" not in holder


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The base of the types that travel as JSON. Later releases may add fields."""


class Request(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The base of what clients send. Later fields are unset unless used: older releases read it."""


class Owner(Record, frozen=True):
    """The owner and permissions of a volume's directory."""

    uid: int
    gid: int
    mode: int


class Volume(Record, frozen=True, kw_only=True):
    """What became of a volume. `name` is its claim, and `snapshot` restic's id of its files.

    `restored_into` is the uid of a later namespace of this name whose claim has got these files.
    They are consistent as of `captured_at`, for which its pods were frozen for `pause_s` in all,
    and `copied_bytes` were copied on the node.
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
    captured_at: datetime | None = None
    pause_s: float = 0.0
    copied_bytes: int = 0

    @property
    def disk_bytes_max(self) -> int:
        """The space that its files can take on a disk, where each has an inode and whole blocks."""
        return self.size_bytes + self.files * (512 + 4096)


class BackupOperation(Operation, frozen=True, kw_only=True):
    """An operation in a namespace that `decube backups` shows."""

    @property
    def command(self) -> str:
        """The command that shows its details."""
        return f"decube backups show {self.id} -n {self.namespace}"


class Backup(BackupOperation, frozen=True, kw_only=True, tag=True):
    """A backup. It exists once the location has its manifest, whose snapshot `manifest` names.

    `server` is set if the location is the data directory of that server, or `NODE:SERVER` if only
    the copy on a node is left. `copies` are the other machines that have it. `unsupported` are the
    `errors` about kinds of volumes that no backup saves. `retries` counts the attempts before it.
    In a shared location, `writer` says which cluster may let it expire. One that `is_extra` did not
    wait for the time of its schedule.
    """

    schedule: str = ""
    location: str = ""
    server: str = ""
    writer: str = ""
    manifest: str = ""
    objects: int = 0
    images: int = 0
    volumes: tuple[Volume, ...] = ()
    verified_at: datetime | None = None
    damage: str = ""
    copies: tuple[str, ...] = ()
    unsupported: tuple[str, ...] = ()
    retries: int = 0
    is_extra: bool = False

    @property
    def has_failed(self) -> bool:
        """Whether it lacks something that another attempt could save."""
        is_all_it_can_be = bool(self.unsupported) and set(self.errors) <= set(self.unsupported)
        return self.phase == "Failed" or (self.phase == "Partial" and not is_all_it_can_be)

    @property
    def holder(self) -> str:
        """The server that has it on its disk, or else the name of its location."""
        return self.server or self.location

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
    """What to restore and where. Without a `backup`, it is the last complete one.

    `objects` are like `rolebinding/web`: only these are written, as they were saved. With `start`,
    the workloads of a copy are not held.
    """

    backup: Annotated[str, msgspec.Meta(pattern=rf"\A(?:{OPERATION_ID})?\Z")] = ""
    to_namespace: Label = ""
    volume: ObjectName = ""
    to_volume: ObjectName = ""
    paths: Annotated[tuple[str, ...], msgspec.Meta(max_length=100)] = ()
    to_path: str = ""
    node: ObjectName = ""
    overwrite: bool = False
    allow_partial: bool = False
    objects: tuple[str, ...] | UnsetType = UNSET
    start: bool | UnsetType = UNSET


class Return(Record, frozen=True, kw_only=True):
    """What a restore has found missing as a whole: all of the namespace, or service accounts.

    `policies` are the missing NetworkPolicies that select only the pods of missing workloads.
    """

    is_whole: bool
    accounts: tuple[str, ...]
    policies: tuple[str, ...] = ()


class Restore(BackupOperation, frozen=True, kw_only=True, tag=True):
    """A restore of a backup of `namespace`. It acts as `user` with these `groups` and `extra`.

    `held_back` are the objects that it has not written as they were saved. `waiting` are the custom
    resources that the start of a copy creates.
    """

    request: RestoreRequest
    groups: tuple[str, ...] = ()
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()
    volumes: tuple[Volume, ...] = ()
    created: int = 0
    replaced: int = 0
    kept: int = 0
    returning: Return | None = None
    held_back: tuple[str, ...] = ()
    waiting: tuple[str, ...] = ()
    target_uid: str = ""

    @property
    def target(self) -> str:
        """The namespace that it writes to."""
        return self.request.to_namespace or self.namespace

    @property
    def subject(self) -> str:
        """Its backup, and the other namespace that it writes to."""
        return self.request.backup + (f" to {self.target}" if self.is_copy else "")

    @property
    def is_copy(self) -> bool:
        """Whether it writes to another namespace."""
        return self.target != self.namespace


class VerifyRequest(Request, frozen=True, kw_only=True):
    """The backup to verify, and how much of its repositories' data to read.

    With `restore`, its pods must also become ready in a scratch copy, within `ready_s`.
    """

    backup: Annotated[str, msgspec.Meta(pattern=rf"\A(?:{OPERATION_ID})?\Z")] = ""
    percent: Annotated[int, msgspec.Meta(ge=0, le=100)] = 100
    restore: bool | UnsetType = UNSET
    ready_s: Annotated[int, msgspec.Meta(ge=1, le=READY_S_MAX)] | UnsetType = UNSET


class Verification(BackupOperation, frozen=True, kw_only=True, tag=True):
    """A check of a backup and of its repositories. `started` workloads were ready in its copy."""

    request: VerifyRequest
    started: int = 0

    @property
    def subject(self) -> str:
        """Its backup."""
        return self.request.backup


class MoveRequest(Request, frozen=True, kw_only=True):
    """The claim to move, with those that share its pods. Without a `node`, any suitable one.

    With a `kind`, the volume stays on its node, and is converted. The server resolves `auto`.
    """

    volume: ObjectName
    node: ObjectName = ""
    from_backup: bool = False
    backup: Annotated[str, msgspec.Meta(pattern=rf"\A(?:{OPERATION_ID})?\Z")] = ""
    keeps_source: bool = False
    ignores_budgets: bool = False
    is_dry_run: bool = False
    kind: Literal["auto", "directory", "sized", "growing"] | UnsetType = UNSET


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


class Move(BackupOperation, frozen=True, kw_only=True, tag=True):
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
    stop_s: float | None = None
    is_source_deleted: bool = False

    @property
    def claims(self) -> set[str]:
        """The names of its claims."""
        return {volume.name for volume in self.volumes}

    @property
    def subject(self) -> str:
        """Its claims, and their new node or kind."""
        return f"{', '.join(sorted(self.claims))} to {self.new_kind or self.target}"

    @property
    def new_kind(self) -> str:
        """The kind of volume that a conversion makes, and "" for other moves."""
        return "" if self.request.kind is UNSET else self.request.kind


AnyOperation = Backup | Restore | Verification | Move


class Retention(Request, frozen=True, kw_only=True):
    """How many backups stay: the last ones, and the last of as many days, weeks and months."""

    last: Count = 3
    daily: Count = 7
    weekly: Count = 4
    monthly: Count = 6


class ScheduleRequest(Request, frozen=True, kw_only=True):
    """When to back up, what to keep, and how often to prove a backup with `verify --restore`."""

    cron: Annotated[str, msgspec.Meta(max_length=200)]
    time_zone: Annotated[str, msgspec.Meta(max_length=64)] = "UTC"
    keep: Retention = Retention()
    verify_restore: Annotated[str, msgspec.Meta(max_length=200)] | UnsetType = UNSET


class Schedule(Record, frozen=True, kw_only=True):
    """The schedule of a namespace; without one, of all that have none of their own.

    One that `is_off` keeps the default schedule away. The default one `is_news` if it has come to a
    cluster that had volumes without it.
    """

    namespace: str
    namespace_uid: str
    user: str
    spec: ScheduleRequest
    set_at: datetime
    fired_at: datetime
    """When it last started backups, or else when it was set."""
    is_off: bool = False
    is_news: bool = False

    @property
    def is_default(self) -> bool:
        """Whether the server has set it. It then covers only namespaces with volumes or images."""
        return self.user == DEFAULT_SCHEDULE_USER


class OperationList(Record, frozen=True, kw_only=True):
    """Operations, the newest first. `warnings` say which backups may be absent from the list."""

    operations: list[AnyOperation]
    warnings: list[str] = []


class LastBackup(Record, frozen=True, kw_only=True):
    """The last backup that has the files of a claim, and when that began."""

    namespace: str
    claim: str
    backup: str
    created_at: datetime


class LastBackupList(Record, frozen=True, kw_only=True):
    """By namespace and claim. `warnings` say which backups may not have been found."""

    claims: list[LastBackup]
    warnings: list[str] = []


class ScheduleList(Record, frozen=True, kw_only=True):
    """Schedules, by namespace. `warnings` say which data lacks a backup or a copy."""

    schedules: list[Schedule]
    warnings: list[str] = []
