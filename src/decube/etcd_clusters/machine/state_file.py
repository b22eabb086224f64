"""The manager's durable state: the file `manager.json` in its directory.

Every change is written and synced before the manager acts on it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

import msgspec

from decube.etcd_clusters.etcd_api.messages import NO_MEMBER, MemberId
from decube.etcd_clusters.peers.metadata import BootstrapProposal, MemberMetadata, RestoreOrder
from decube.kit.errors import Corrupt
from decube.kit.files import replace_file_durably

if TYPE_CHECKING:
    from pathlib import Path

FILE: Final = "manager.json"


class SelectedBinary(msgspec.Struct, frozen=True, kw_only=True):
    """The etcd binary that an upgrade selected, and the default binary that it replaces."""

    path: str
    instead_of: str


class ManagerState(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The state that a manager keeps across restarts. The field names are the file format."""

    round: int = 0
    accepted: BootstrapProposal | None = None
    committed: bool = False
    # Whether etcd was started with that proposal.
    started_with_proposal: bool = msgspec.field(default=False, name="founded")
    # Whether etcd has created data since this machine bootstrapped or joined its cluster.
    has_started: bool = False
    # The member that this machine's data belongs to.
    member_id: MemberId = NO_MEMBER
    cluster_id: int = 0
    # The peer URL by which the cluster last knew that member.
    peer_url: str = ""
    # The learner that was added for this machine and has not started yet.
    joining: MemberId = NO_MEMBER
    # The last restore order followed, whether it was given on this machine, and its next step: set
    # the data aside (`leave`), or bootstrap or join the new cluster (`enter`).
    order: RestoreOrder | None = None
    order_is_own: bool = False
    order_step: Literal["leave", "enter", "done"] = "done"
    # The other machines that had data when last heard from. See `bootstrap/absent_data.py`.
    with_data: tuple[MemberMetadata, ...] = ()
    program: SelectedBinary | None = None
    defragmented_at: str = ""


class ManagerStateFile:
    """The file `manager.json`, with its content cached in `current`."""

    def __init__(self, directory: Path) -> None:
        """Read the file. Raises `Corrupt` if it cannot be parsed."""
        self._path = directory / FILE
        try:
            self.current = msgspec.json.decode(self._path.read_bytes(), type=ManagerState)
        except FileNotFoundError:
            self.current = ManagerState()
        except msgspec.DecodeError as error:
            raise Corrupt(
                f"{self._path} is damaged: {error}",
                hint="delete the file if etcd has data on this machine or on none",
            ) from error

    def update(self, **fields: object) -> None:
        """Update fields of the state, and return once the file is synced."""
        changed = msgspec.structs.replace(self.current, **fields)
        if changed == self.current:
            return
        replace_file_durably(self._path, msgspec.json.format(msgspec.json.encode(changed)) + b"\n")
        self.current = changed
