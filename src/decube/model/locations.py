"""The location of snapshots and backups, and the result of testing it from each server."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec


class LocationFault(msgspec.Struct, frozen=True, kw_only=True):
    """What one server cannot do in the location of a setting."""

    server: str
    setting: str
    message: str
    next_step: str


class LocationReport(msgspec.Struct, frozen=True, kw_only=True):
    """The servers that have tested the locations, those that could not be asked, and the faults."""

    servers: list[str]
    unreachable_servers: list[str]
    faults: list[LocationFault]


CredentialSource = Literal["stored", "server", "machine-role"]
"""The variables of the request, each server's own environment, or the cloud's metadata service."""


class LocationRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A bucket or directory for the cluster. `variables` are the provider's, such as `AWS_REGION`.

    They are stored encrypted, and never returned. A `dry_run` only tests the location.
    `skip_stopped` accepts that a server which is not running cannot test it.
    """

    url: Annotated[str, msgspec.Meta(min_length=1, max_length=1024)]
    variables: dict[str, str] = {}
    credentials: CredentialSource = "stored"
    dry_run: bool = False
    skip_stopped: bool = False

    def __repr__(self) -> str:
        return "LocationRequest()"


class EarlierLocationView(msgspec.Struct, frozen=True, kw_only=True):
    """A location that is still read. `error` says why the server cannot read it now."""

    name: str
    error: str = ""


class LocationView(msgspec.Struct, frozen=True, kw_only=True):
    """Where snapshots and backups go. `url` is "" for the disks of the servers.

    `overridden_setting` is the value of `snapshot.location` if the command has replaced it.
    `newest_snapshot` is this cluster's last automatic one there, and `foreign_snapshots` counts
    those of its original or a copy. `error` says why they cannot be listed.
    `tested_by` are the servers that have tested the location for this request. `notes` say what
    the test has found that does not prevent its use.
    """

    url: str
    origin: Literal["command", "setting", "default"]
    endpoint: str = ""
    credentials: CredentialSource | Literal[""] = ""
    set_at: str = ""
    set_by: str = ""
    overridden_setting: str = ""
    encryption: Literal["cluster-secret", "recipients", "none"] = "none"
    secret_id: str = ""
    is_secret_saved: bool = False
    earlier: tuple[EarlierLocationView, ...] = ()
    takes_snapshots: bool = True
    newest_snapshot: str = ""
    foreign_snapshots: int = 0
    error: str = ""
    tested_by: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


class ClusterSecrets(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster secret, followed by earlier ones, and their ids."""

    secrets: tuple[str, ...]
    ids: tuple[str, ...]

    def __repr__(self) -> str:
        return f"ClusterSecrets({', '.join(self.ids)})"


class SavedSecretId(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The id of a cluster secret that is saved outside of the cluster."""

    id: str
