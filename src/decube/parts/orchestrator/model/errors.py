"""Refusals of the Kubernetes API: `Status` objects with the reasons that its clients act on."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Literal

from decube.kit.document_limits import abridged

if TYPE_CHECKING:
    from decube.access.permissions import Attributes
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.kinds import ResourceKind

Reason = Literal[
    "BadRequest",
    "Unauthorized",
    "Forbidden",
    "NotFound",
    "MethodNotAllowed",
    "NotAcceptable",
    "AlreadyExists",
    "Conflict",
    "Expired",
    "RequestEntityTooLarge",
    "UnsupportedMediaType",
    "Invalid",
    "TooManyRequests",
    "InternalError",
    "ServiceUnavailable",
    "Timeout",
]
CODES: Final[dict[Reason, int]] = {
    "BadRequest": 400,
    "Unauthorized": 401,
    "Forbidden": 403,
    "NotFound": 404,
    "MethodNotAllowed": 405,
    "NotAcceptable": 406,
    "AlreadyExists": 409,
    "Conflict": 409,
    "Expired": 410,
    "RequestEntityTooLarge": 413,
    "UnsupportedMediaType": 415,
    "Invalid": 422,
    "TooManyRequests": 429,
    "InternalError": 500,
    "ServiceUnavailable": 503,
    "Timeout": 504,
}


class StatusError(Exception):
    """A request that changes nothing. `details` and `metadata` are those of the `Status`."""

    def __init__(self, reason: Reason, message: str, **details: Any) -> None:  # noqa: ANN401
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.details = {name: value for name, value in details.items() if value}
        self.metadata: dict[str, str] = {}

    @property
    def code(self) -> int:
        """The HTTP status."""
        return CODES[self.reason]

    def status(self) -> dict[str, Any]:
        """Return the `Status` object."""
        return {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": self.metadata,
            "status": "Failure",
            "message": self.message,
            "reason": self.reason,
            **({"details": self.details} if self.details else {}),
            "code": self.code,
        }


def _about(kind: ResourceKind, name: str) -> dict[str, str]:
    return {"name": name, "group": kind.group, "kind": kind.resource}


def not_found(kind: ResourceKind, name: str) -> StatusError:
    """Return the refusal for an object that does not exist."""
    return StatusError("NotFound", f'{kind.title} "{name}" not found', **_about(kind, name))


def already_exists(kind: ResourceKind, name: str) -> StatusError:
    """Return the refusal for a name that is in use."""
    text = f'{kind.title} "{name}" already exists'
    return StatusError("AlreadyExists", text, **_about(kind, name))


def generate_name_conflict(kind: ResourceKind, name: str) -> StatusError:
    """Return the refusal if all generated names are in use."""
    text = (
        f'{kind.title} "{name}" already exists, the server was not able to generate a unique name '
        "for the object"
    )
    return StatusError("AlreadyExists", text, **_about(kind, name), retryAfterSeconds=1)


def conflict(kind: ResourceKind, name: str, reason: str = "") -> StatusError:
    """Return the refusal for a change of an old version."""
    reason = reason or (
        "the object has been modified; please apply your changes to the latest version and try"
        " again"
    )
    text = f'Operation cannot be fulfilled on {kind.title} "{name}": {reason}'
    return StatusError("Conflict", text, **_about(kind, name))


def apply_conflict(message: str, causes: list[dict[str, Any]]) -> StatusError:
    """Return the refusal to apply fields that have other managers."""
    return StatusError("Conflict", message, causes=causes)


def invalid(kind: ResourceKind, name: str, causes: FieldErrors) -> StatusError:
    """Return the refusal for an object that breaks rules."""
    title = f"{kind.kind}.{kind.group}" if kind.group else kind.kind
    found = [
        {"reason": cause.reason, "message": cause.message, "field": cause.field}
        for cause in causes.reported()
    ]
    about = {**_about(kind, name), "kind": kind.kind}
    return StatusError(
        "Invalid", f'{title} "{abridged(name)}" is invalid: {causes}', **about, causes=found
    )


def forbidden(kind: ResourceKind, name: str, reason: str) -> StatusError:
    """Return the refusal by a rule that is not about the object alone."""
    named = f'{kind.title} "{name}"' if name else kind.title
    return StatusError("Forbidden", f"{named} is forbidden: {reason}", **_about(kind, name))


def denial(user: str, action: Attributes) -> str:
    """Return the text that a user may not do something."""
    wanted = action.permission
    where = f'in the namespace "{action.namespace}"' if action.namespace else "at the cluster scope"
    return (
        f'User "{user}" cannot {wanted.verb} resource "{wanted.resource}" in API group '
        f'"{wanted.group}" {where}'
    )


def bad_request(message: str) -> StatusError:
    """Return the refusal for a request that cannot be understood."""
    return StatusError("BadRequest", message)


def internal_error(message: str) -> StatusError:
    """Return the refusal for something that the client cannot change."""
    text = f"Internal error occurred: {message}"
    return StatusError("InternalError", text, causes=[{"message": message}])
