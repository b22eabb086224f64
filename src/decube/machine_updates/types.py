"""The stored plan, and the messages of commands and updaters.

Releases of different versions exchange all of these, so a new field needs a default.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from decube.machine_updates import PLAN_PATH

CHUNK_BYTES: Final = 1 << 20
FILE_BYTES_MAX: Final = 2 << 30
LISTING_BYTES_MAX: Final = 32 << 10
"""For the checksums and their signature, which are part of the plan."""
FILES_MAX: Final = 4
MACHINES_MAX: Final = 300
MESSAGE_LENGTH_MAX: Final = 1500

Action = Literal["upgrade", "rollback", "reboot"]
Step = Literal["upload", "prepare", "apply", "check"]
Result = Literal["succeeded", "unchanged", "failed"]
_Word = Annotated[str, msgspec.Meta(pattern=r"\A\w[\w.+~-]{0,100}\Z")]
_Listing = Annotated[bytes, msgspec.Meta(max_length=LISTING_BYTES_MAX)]


class ReleaseFile(msgspec.Struct, frozen=True, kw_only=True):
    """The archive for one architecture, with its `SHA256SUMS` and their signature."""

    release_id: _Word
    architecture: _Word
    sha256: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    size_bytes: Annotated[int, msgspec.Meta(ge=1, le=FILE_BYTES_MAX)]
    checksums: _Listing
    signature: _Listing

    @property
    def chunks(self) -> int:
        """The number of pieces in which the file travels."""
        return -(-self.size_bytes // CHUNK_BYTES)

    def chunk_bytes(self, index: int) -> int:
        """Return the size of a piece."""
        return min(CHUNK_BYTES, self.size_bytes - index * CHUNK_BYTES)

    def chunk_path(self, index: int) -> str:
        """Return the URL path of a piece."""
        return f"{PLAN_PATH}/files/{self.sha256}/{index}"


class Work(msgspec.Struct, frozen=True, kw_only=True):
    """What each machine is to do."""

    action: Action
    files: Annotated[tuple[ReleaseFile, ...], msgspec.Meta(max_length=FILES_MAX)] = ()
    timeout_s: Annotated[float, msgspec.Meta(ge=1, le=24 * 3600)] = 300.0
    """For each wait of a machine, and for its silence."""
    drain: bool = True
    force: bool = False
    """Whether a drain evicts pods without a controller, and does not wait for jobs."""
    delete_emptydir_data: bool = False


class PlanRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A new plan. Without `names`, it has all machines. `last` is that of the command."""

    work: Work
    names: tuple[str, ...] = ()
    skip: tuple[str, ...] = ()
    last: str = ""
    batch_size: Annotated[int, msgspec.Meta(ge=1, le=MACHINES_MAX)] = 1
    dry_run: bool = False


class PlanChange(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The plan that a command has seen, and for a resumption the machines to leave out."""

    id: str
    skip: tuple[str, ...] = ()


class Machine(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A machine in a plan. `activity` is about the current step, `outcome` about the whole."""

    name: str
    is_server: bool = False
    is_node: bool = False
    is_broken: bool = False
    """Whether its server did not work when a rollback was prepared."""
    version: str = ""
    activity: Literal["idle", "called", "working", "failed"] = "idle"
    outcome: Literal["pending", "done", "unchanged"] = "pending"
    message: str = ""
    heard_s: int = 0
    """The Unix time of its call, or of a recent report."""

    @property
    def is_busy(self) -> bool:
        """Whether the current step waits for it."""
        return self.activity in ("called", "working")


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster's current or latest plan."""

    id: str
    work: Work
    machines: tuple[Machine, ...]
    batch_size: int = 1
    dry_run: bool = False
    created_by: str = ""
    created_s: int = 0
    ended_s: int = 0
    """Unix times, or 0 if they are not known."""
    state: Literal["running", "stopped", "succeeded", "cancelled"] = "running"
    reason: str = ""
    step: Step = "upload"
    attempt: str = ""
    """Random, and new after each resumption: a restored plan must not repeat an order's id."""
    sequence: int = 0
    """Counts the steps."""
    batch: tuple[str, ...] = ()
    """The machines of the latest step `apply`."""
    latest_release_ids: tuple[str, ...] = ()
    """The releases of the latest upgrade that has begun, from which a rollback returns."""

    @property
    def order_id(self) -> str:
        """The id of the current step's orders."""
        return f"{self.attempt}.{self.sequence}"

    @property
    def command(self) -> str:
        """The command that follows, resumes and cancels it."""
        return "decube nodes reboot" if self.work.action == "reboot" else "decube upgrade --all"


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """One step for one machine, which executes each id once."""

    id: str
    step: Step
    work: Work
    latest_release_ids: tuple[str, ...] = ()


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """How far a machine is with its latest order. Without a `result`, it still works."""

    order_id: str = ""
    result: Result | None = None
    message: Annotated[str, msgspec.Meta(max_length=MESSAGE_LENGTH_MAX)] = ""
    version: Annotated[str, msgspec.Meta(max_length=100)] = ""
    is_server: bool = False
    is_broken: bool = False


class Assignment(msgspec.Struct, frozen=True, kw_only=True):
    """The response to a report. While a plan `is_running`, machines poll more often."""

    order: Order | None = None
    is_running: bool = False
