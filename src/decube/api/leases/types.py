"""Named leases as they are stored, and as the REST and gRPC APIs show them.

The remaining time is not part of the object, because the store lease to which its key is attached
has it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.kit.errors import Invalid
from decube.model.labels import validate_annotations
from decube.model.lease_ttl import TTL_S_MAX, TTL_S_MIN
from decube.model.metadata import Resource
from decube.model.names import validate_name
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from datetime import datetime

HOLDER_LENGTH_MAX = 253
TTL_S_DEFAULT = 30


class LeaseSpec(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The holder, the TTL, and the unique name or ""."""

    holder: str = ""
    ttl_seconds: int = 0
    name: str = ""


class NamedLease(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A lease as it is stored. `metadata.name` is its id, `metadata.annotations` its metadata."""

    spec: LeaseSpec = LeaseSpec()


class LeaseView(msgspec.Struct, frozen=True):
    """A lease in the REST and gRPC APIs.

    `granted_at` is when the current TTL began: at the last renewal, or at a later start of the
    server. `expires_at` is its end without another renewal.
    `fencing_token` is higher than that of each lease that ended before this one was created.
    """

    id: str
    holder: str
    ttl_seconds: int
    granted_at: str
    expires_at: str
    metadata: dict[str, str]
    name: str
    fencing_token: int
    created_at: str


def view_of(lease: NamedLease, granted_at: datetime, expires_at: datetime) -> LeaseView:
    """Convert a stored lease for the API."""
    meta, spec = lease.metadata, lease.spec
    return LeaseView(
        id=meta.name,
        holder=spec.holder,
        ttl_seconds=spec.ttl_seconds,
        granted_at=rfc3339(granted_at),
        expires_at=rfc3339(expires_at),
        metadata=meta.annotations,
        name=spec.name,
        fencing_token=meta.create_version,
        created_at=meta.creation_timestamp,
    )


def validate_lease(lease: NamedLease) -> None:
    """Validate a lease. Raises `Invalid` with the API's field name."""
    spec = lease.spec
    _validate_lease_holder(spec.holder)
    validate_ttl(spec.ttl_seconds)
    if spec.name:
        validate_name(spec.name)
    validate_annotations(lease.metadata.annotations, field="metadata")


def validate_ttl(ttl_s: int) -> None:
    """Raise `Invalid` for a TTL outside the limits."""
    if not TTL_S_MIN <= ttl_s <= TTL_S_MAX:
        raise Invalid(
            f"ttl_seconds {ttl_s} is not between {TTL_S_MIN} and {TTL_S_MAX}",
            field="ttl_seconds",
        )


def _validate_lease_holder(holder: str) -> None:
    if not holder:
        raise Invalid("holder is required", field="holder")
    if len(holder) > HOLDER_LENGTH_MAX:
        raise Invalid(
            f"holder has {len(holder)} characters, at most {HOLDER_LENGTH_MAX} are allowed",
            field="holder",
        )
    if not holder.isprintable():
        raise Invalid("holder has characters that cannot be printed", field="holder")
