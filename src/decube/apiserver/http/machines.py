"""What the requests of machines that join or retire have in common."""

from __future__ import annotations

from typing import Annotated, Final

from decube.kube.errors import bad_request
from decube.kube.validation.formats import subdomain
from decube.serving.rest.parameters import Query

JOIN_BYTES_MAX: Final = 64 << 10
"""A join token is verified for the name in the body, which is therefore read first."""


def is_dry_run(name: str, value: str) -> bool:
    """Parse `?dryRun=All`. Raises `StatusError`."""
    if value not in ("", "All"):
        raise bad_request(f'{name} must be "All"')
    return bool(value)


DryRun = Annotated[
    bool, Query("Run only the checks.", name="dryRun", schema={"enum": ["All"]}, parse=is_dry_run)
]


def validate_node_name(name: str) -> None:
    """Raise `StatusError` unless a node can have a name."""
    if problem := subdomain(name):
        raise bad_request(f'"{name}" is not the name of a node: {problem}')
