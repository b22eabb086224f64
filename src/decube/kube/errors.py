"""The errors of the Kubernetes API, like `k8s.io/apimachinery/pkg/api/errors`."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Final, Literal

from decube.kit.documents.limits import shorten_for_message

if TYPE_CHECKING:
    from decube.kube.field_errors import FieldErrorList
    from decube.kube.kinds import ResourceKind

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
    """A failed request, which the client receives as a `Status` with a `reason` and `details`."""

    def __init__(self, reason: Reason, message: str, **details: Any) -> None:  # noqa: ANN401
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.details = {name: value for name, value in details.items() if value}
        self.metadata: dict[str, str] = {}

    @property
    def code(self) -> int:
        """The HTTP status code."""
        return CODES[self.reason]

    def status(self) -> dict[str, Any]:
        """Return the `Status` object for the response body."""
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


class ignore_status(AbstractContextManager[None]):  # noqa: N801 - like `contextlib.suppress`
    """Suppresses a `StatusError` with one reason, like `client.IgnoreNotFound`."""

    def __init__(self, reason: Reason) -> None:
        self._reason = reason

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> bool:
        """Return whether the error has the reason."""
        return isinstance(error, StatusError) and error.reason == self._reason


def _status_details(kind: ResourceKind, name: str) -> dict[str, str]:
    return {"name": name, "group": kind.group, "kind": kind.resource}


def not_found(kind: ResourceKind, name: str) -> StatusError:
    """Return the 404 error for a missing object, like `NewNotFound`."""
    return StatusError(
        "NotFound", f'{kind.group_resource} "{name}" not found', **_status_details(kind, name)
    )


def already_exists(kind: ResourceKind, name: str) -> StatusError:
    """Return the 409 error for a name that is in use, like `NewAlreadyExists`."""
    message = f'{kind.group_resource} "{name}" already exists'
    return StatusError("AlreadyExists", message, **_status_details(kind, name))


def generated_name_conflict_error(kind: ResourceKind, name: str) -> StatusError:
    """Return the 409 error after repeated `generateName` collisions."""
    message = (
        f'{kind.group_resource} "{name}" already exists, the server was not able to generate a '
        "unique name for the object"
    )
    return StatusError("AlreadyExists", message, **_status_details(kind, name), retryAfterSeconds=1)


def conflict(kind: ResourceKind, name: str, reason: str = "") -> StatusError:
    """Return the 409 error for a stale `resourceVersion` or a failed precondition."""
    reason = reason or (
        "the object has been modified; please apply your changes to the latest version and try"
        " again"
    )
    message = f'Operation cannot be fulfilled on {kind.group_resource} "{name}": {reason}'
    return StatusError("Conflict", message, **_status_details(kind, name))


def apply_conflict_error(message: str, causes: list[dict[str, Any]]) -> StatusError:
    """Return the 409 error for a server-side apply of fields that other managers own."""
    return StatusError("Conflict", message, causes=causes)


def invalid(kind: ResourceKind, name: str, errors: FieldErrorList) -> StatusError:
    """Return the 422 error for an object that fails validation, like `NewInvalid`."""
    group_kind = f"{kind.kind}.{kind.group}" if kind.group else kind.kind
    causes = [
        {"reason": error.reason, "message": error.message, "field": error.field}
        for error in errors.to_list()
    ]
    details = {**_status_details(kind, name), "kind": kind.kind}
    return StatusError(
        "Invalid",
        f'{group_kind} "{shorten_for_message(name)}" is invalid: {errors}',
        **details,
        causes=causes,
    )


def forbidden(kind: ResourceKind, name: str, reason: str) -> StatusError:
    """Return the 403 error of authorization or admission, like `NewForbidden`."""
    subject = f'{kind.group_resource} "{name}"' if name else kind.group_resource
    return StatusError(
        "Forbidden", f"{subject} is forbidden: {reason}", **_status_details(kind, name)
    )


def bad_request(message: str) -> StatusError:
    """Return the 400 error for a malformed request, like `NewBadRequest`."""
    return StatusError("BadRequest", message)


def internal_error(cause: str) -> StatusError:
    """Return the 500 error for a failure in the server, like `NewInternalError`."""
    message = f"Internal error occurred: {cause}"
    return StatusError("InternalError", message, causes=[{"message": cause}])
