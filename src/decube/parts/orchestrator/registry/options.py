"""How a client wants something written, and what it is told besides the answer."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Literal

import msgspec

from decube.access.users import User

FieldValidation = Literal["Strict", "Warn", "Ignore"]


class WriteOptions(msgspec.Struct, kw_only=True):
    """The options of a write. `manager` names the client in `managedFields`.

    `user` is None for what this server writes by itself. `warnings` gets texts for the client.
    `strict_errors` has what is wrong with its text, and counts like unknown fields.
    `subresource` is the part of the object that is written. `is_applied`: the object has its
    managed fields already. `is_forced`: an apply takes fields from other managers. `authorize_create`
    raises `Refused` if an apply must not create the object, and `authorize_grant` if the user must not
    write this role, binding or credential in place of the stored one. `created_name` gets the name
    of a new object for the audit log, also if it is rejected.
    `patch_weight` is set if the change of an update is pure, so that `kit.offload` can run it.
    `is_cleanup`: this server deletes an object whose owner, namespace or definition was deleted.
    """

    user: User | None = None
    manager: str = ""
    validation: FieldValidation = "Warn"
    is_dry_run: bool = False
    subresource: str = ""
    is_applied: bool = False
    is_forced: bool = False
    patch_weight: int | None = None
    is_cleanup: bool = False
    authorize_create: Callable[[], None] = lambda: None
    authorize_grant: Callable[[dict[str, Any], dict[str, Any] | None], Awaitable[None]] | None = None
    warnings: list[str] = msgspec.field(default_factory=list)
    strict_errors: list[str] = msgspec.field(default_factory=list)
    created_name: str = ""


class DeleteOptions(msgspec.Struct, kw_only=True):
    """The options of a deletion, in the names of the API."""

    grace_period_seconds: int | None = msgspec.field(default=None, name="gracePeriodSeconds")
    propagation_policy: str = msgspec.field(default="", name="propagationPolicy")
    orphan_dependents: bool | None = msgspec.field(default=None, name="orphanDependents")
    preconditions: dict[str, str] = msgspec.field(default_factory=dict)
    dry_run: list[str] = msgspec.field(default_factory=list, name="dryRun")


def parse_delete_options(found: dict[str, Any]) -> DeleteOptions:
    """Read the options in a body. Raises `msgspec.ValidationError`."""
    return msgspec.convert(found, DeleteOptions)


def encode_delete_options(options: DeleteOptions) -> dict[str, Any]:
    """Return options as the API has them, without those that are not set."""
    found = msgspec.to_builtins(options)
    return {name: value for name, value in found.items() if value not in (None, "", {}, [])}
