"""The options of write and delete requests."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from itertools import islice
from typing import Any, Final, Literal

import msgspec

from decube.access.users import User
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct

FieldValidation = Literal["Strict", "Warn", "Ignore"]


WARNINGS_MAX: Final = 80
"""Python's HTTP client fails at 100 header fields."""


class WriteOptions(msgspec.Struct, kw_only=True):
    """A write's user, subresource and `CreateOptions`, `UpdateOptions` or `PatchOptions`."""

    user: User | None = None
    """The authenticated user; None for the writes of controllers in this server."""
    manager: str = ""
    """The `fieldManager`."""
    validation: FieldValidation = "Warn"
    query: Mapping[str, str] | None = None
    """The query of the request. Admission shows only the options that the client has sent."""
    is_dry_run: bool = False
    subresource: str = ""
    is_patch: bool = False
    """Whether the object is the result of a patch, other than a server-side apply."""
    replaced_version: str | None = None
    """For a PUT, the `resourceVersion` of its body, or "". Its update function only reads."""
    is_applied: bool = False
    """Whether this is a server-side apply, which has computed `managedFields` already."""
    is_forced: bool = False
    """The `force` of a server-side apply: take over fields from other managers."""
    patch_weight: int | None = None
    """The `kit.offload` weight of the update function, if it is pure and may run in a thread."""
    body_weight: int | None = None
    """The `kit.offload` weight of the object in a POST or PUT, which saves estimating it again."""
    is_cleanup: bool = False
    """Whether a controller deletes an object because its owner, namespace or CRD was deleted."""
    is_admitted: bool = False
    """Whether this write is part of a request that webhooks and policies have admitted."""
    is_validated: bool = False
    """Whether the server has built the object itself, complete and valid.

    Prepare then skips decoding, defaults, `managedFields`, all of admission, and validation. The
    function of an update must return a copy, or its argument if nothing changes.
    """
    is_quota_exempt: bool = False
    """Whether commit charges no quota. It rejects the object only far beyond a limit on storage."""
    is_best_effort: bool = False
    """Whether the write gives up after a few conflicts, because those of other tenants wait."""
    authorize_create: Callable[[], None] = lambda: None
    """Raises `StatusError` if an apply may not create the missing object."""
    authorize_grant: Callable[[dict[str, Any], dict[str, Any] | None], Awaitable[None]] | None = (
        None
    )
    """Raises `StatusError` if replacing the old object with the new one escalates privileges."""
    warnings: list[str] = msgspec.field(default_factory=list)
    """Output: the `Warning` headers of the response."""
    strict_errors: list[str] = msgspec.field(default_factory=list)
    """Problems in the request body, such as duplicate fields, for `fieldValidation`."""
    created_name: str = ""
    """Output: the name of the new object for the audit log, even if it is rejected."""
    stored_json: bytes = b""
    """Output: the returned object in its stored form, if the registry has encoded it anyway."""

    def add_warnings(self, warnings: Iterable[str]) -> None:
        """Add up to `WARNINGS_MAX` warnings to the API response, if a client made the write."""
        if self.user is not None:
            self.warnings += islice(warnings, WARNINGS_MAX)


class DeleteOptions(msgspec.Struct, kw_only=True):
    """Kubernetes' `DeleteOptions`."""

    grace_period_seconds: int | None = msgspec.field(default=None, name="gracePeriodSeconds")
    propagation_policy: str = msgspec.field(default="", name="propagationPolicy")
    orphan_dependents: bool | None = msgspec.field(default=None, name="orphanDependents")
    preconditions: dict[str, str] = msgspec.field(default_factory=dict)
    dry_run: list[str] = msgspec.field(default_factory=list, name="dryRun")

    @property
    def is_immediate(self) -> bool:
        """Whether the deletion has no grace period, and adds no finalizer."""
        adds_finalizer = self.orphan_dependents or self.propagation_policy not in ("", "Background")
        return self.grace_period_seconds == 0 and not adds_finalizer


def parse_delete_options(body: dict[str, Any]) -> DeleteOptions:
    """Parse the body of a DELETE request. Raises `JsonUnmarshalError`."""
    known = normalize_json_as_go_struct(body, "meta/v1.DeleteOptions", UnknownFieldCollector())
    return msgspec.convert(known, DeleteOptions)


def encode_delete_options(options: DeleteOptions) -> dict[str, Any]:
    """Return the options as a JSON object without the unset fields, for admission."""
    fields = msgspec.to_builtins(options)
    return {name: value for name, value in fields.items() if value not in (None, "", {}, [])}
