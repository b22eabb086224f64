"""The errors that make an object invalid, like `field.ErrorList`, with Kubernetes' messages.

errors.required("spec.selector")
errors.invalid("spec.replicas", -1, "must be greater than or equal to 0")
"""

from __future__ import annotations

import json
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.documents.limits import shorten_for_message

if TYPE_CHECKING:
    from collections.abc import Iterable

NOT_NEGATIVE: Final = "must be greater than or equal to 0"
OMITTED: Final = object()
IMMUTABLE: Final = "field is immutable"
_ERRORS_MAX: Final = 256
_CHARACTERS_MAX: Final = 256 * 1024
_MESSAGE_CHARACTERS_MAX: Final = 16 * 1024


class FieldError(msgspec.Struct, frozen=True):
    """One validation error, as in `details.causes` of a `Status`."""

    reason: str
    message: str
    field: str

    def __str__(self) -> str:
        return f"{self.field}: {self.message}"


_TRUNCATION_MARKER: Final = FieldError(
    "FieldValueTooMany", "Too many: further errors are omitted", "<nil>"
)


class FieldErrorList(list[FieldError]):
    """Collects the validation errors of an object up to a limit, like `field.ErrorList`.

    Replaces all errors beyond the limit with one "Too many" error, without formatting their values.
    """

    _characters = 0

    def to_list(self) -> list[FieldError]:
        """Return the validation errors, ending in a "Too many" error if some were dropped."""
        kept = [error for error in self[:_ERRORS_MAX] if error is not _TRUNCATION_MARKER]
        return kept if len(kept) == len(self) else [*kept, _TRUNCATION_MARKER]

    @property
    def is_truncated(self) -> bool:
        """Whether errors were dropped because of the limit."""
        return _TRUNCATION_MARKER in self

    def __str__(self) -> str:
        """Return the distinct errors as one message, like `ErrorList.ToAggregate`."""
        messages = list(dict.fromkeys(map(str, self.to_list())))
        return messages[0] if len(messages) == 1 else f"[{', '.join(messages)}]"

    def required(self, path: str, detail: str = "") -> None:
        """Report a missing field, like `field.Required`."""
        self._add_error("FieldValueRequired", path, f"Required value{_format_error_detail(detail)}")

    def invalid(self, path: str, value: object, detail: str) -> None:
        """Report an invalid value, like `field.Invalid`. The value `OMITTED` is not shown."""
        message = (
            detail
            if value is OMITTED
            else f"{self._format_value(value)}{_format_error_detail(detail)}"
        )
        self._add_error("FieldValueInvalid", path, f"Invalid value: {message}")

    def wrong_type(self, path: str, value: object, detail: str) -> None:
        """Report a value of the wrong type, like `field.TypeInvalid`."""
        self._add_error(
            "FieldValueTypeInvalid", path, f"Invalid value: {self._format_value(value)}: {detail}"
        )

    def unsupported(self, path: str, value: object, allowed: Iterable[str]) -> None:
        """Report a value outside an enum, like `field.NotSupported`. A set is listed sorted."""
        listed = sorted(allowed) if isinstance(allowed, AbstractSet) else allowed
        supported = "" if self._is_at_error_limit else ", ".join(map(format_value, listed))
        message = f"Unsupported value: {self._format_value(value)}: supported values: {supported}"
        self._add_error("FieldValueNotSupported", path, message)

    def duplicate(self, path: str, value: object, detail: str = "") -> None:
        """Report a duplicate value, like `field.Duplicate`. The value `OMITTED` is not shown."""
        shown = "" if value is OMITTED else f": {self._format_value(value)}"
        self._add_error(
            "FieldValueDuplicate", path, f"Duplicate value{shown}{_format_error_detail(detail)}"
        )

    def forbidden(self, path: str, detail: str) -> None:
        """Report a field that may not be set or changed, like `field.Forbidden`."""
        self._add_error("FieldValueForbidden", path, f"Forbidden: {detail}")

    def not_found(self, path: str, value: object) -> None:
        """Report a reference to something that does not exist, like `field.NotFound`."""
        self._add_error("FieldValueNotFound", path, f"Not found: {self._format_value(value)}")

    def too_long(self, path: str, bytes_max: int) -> None:
        """Report a value that exceeds a length, like `field.TooLong`."""
        message = f"Too long: may not be more than {bytes_max} bytes"
        self._add_error("FieldValueTooLong", path, message)

    def too_many(self, path: str, count: int, count_max: int) -> None:
        """Report a list with too many items, like `field.TooMany`."""
        message = f"Too many: {count}: must have at most {count_max} item{'s' * (count_max != 1)}"
        self._add_error("FieldValueTooMany", path, message)

    def add_nested(self, path: str, errors: Iterable[FieldError]) -> None:
        """Report the errors of an object that is nested at a path."""
        for error in errors:
            self._add_error(error.reason, f"{path}.{error.field}", error.message)

    def _add_error(self, reason: str, path: str, message: str) -> None:
        if self._is_at_error_limit:
            self.append(_TRUNCATION_MARKER)
        else:
            self._characters += len(message)
            self.append(
                FieldError(
                    reason,
                    shorten_for_message(message, _MESSAGE_CHARACTERS_MAX),
                    shorten_for_message(path),
                )
            )

    def _format_value(self, value: object) -> str:
        return "" if self._is_at_error_limit else format_value(value)

    @property
    def _is_at_error_limit(self) -> bool:
        return len(self) >= _ERRORS_MAX or self._characters > _CHARACTERS_MAX


def _format_error_detail(detail: str) -> str:
    return f": {detail}" if detail else ""


def format_value(value: object) -> str:
    """Format a value as compact JSON, as error messages quote it."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
