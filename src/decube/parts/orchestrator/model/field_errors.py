"""The reasons why an object is invalid, in Kubernetes' words.

causes.required("spec.selector")
causes.invalid("spec.replicas", -1, "must be greater than or equal to 0")
"""

from __future__ import annotations

import json
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.document_limits import abridged

if TYPE_CHECKING:
    from collections.abc import Iterable

NOT_NEGATIVE: Final = "must be greater than or equal to 0"
OMITTED: Final = object()
IMMUTABLE: Final = "field is immutable"
_CAUSES_MAX: Final = 256
_CHARACTERS_MAX: Final = 256 * 1024
_MESSAGE_CHARACTERS_MAX: Final = 16 * 1024


class FieldError(msgspec.Struct, frozen=True):
    """One reason, as it is in `details.causes` of an answer."""

    reason: str
    message: str
    field: str

    def __str__(self) -> str:
        return f"{self.field}: {self.message}"


_OMITTED_CAUSE: Final = FieldError(
    "FieldValueTooMany", "Too many: further errors are omitted", "<nil>"
)


class FieldErrors(list[FieldError]):
    """Collects reasons.

    Each item of a long list can be invalid, and each message can quote the whole list. So beyond
    a limit, all reasons are one placeholder, and no value is formatted.
    """

    _characters = 0

    def reported(self) -> list[FieldError]:
        """Return the reasons that a response has."""
        found = [cause for cause in self[:_CAUSES_MAX] if cause is not _OMITTED_CAUSE]
        return found if len(found) == len(self) else [*found, _OMITTED_CAUSE]

    def __str__(self) -> str:
        """Return all reasons as one text, each once."""
        texts = list(dict.fromkeys(map(str, self.reported())))
        return texts[0] if len(texts) == 1 else f"[{', '.join(texts)}]"

    def required(self, field: str, detail: str = "") -> None:
        """Say that a field is missing."""
        self._add("FieldValueRequired", field, f"Required value{_after(detail)}")

    def invalid(self, field: str, value: object, detail: str) -> None:
        """Say what is wrong with a value, which is not shown if it is `OMITTED`."""
        text = detail if value is OMITTED else f"{self._shown(value)}{_after(detail)}"
        self._add("FieldValueInvalid", field, f"Invalid value: {text}")

    def wrong_type(self, field: str, value: object, detail: str) -> None:
        """Say that a value has another type than its field."""
        self._add("FieldValueTypeInvalid", field, f"Invalid value: {self._shown(value)}: {detail}")

    def unsupported(self, field: str, value: object, choices: Iterable[str]) -> None:
        """Say which values are possible: those of a set in the order of the alphabet."""
        listed = sorted(choices) if isinstance(choices, AbstractSet) else choices
        known = "" if self._is_full else ", ".join(map(shown, listed))
        text = f"Unsupported value: {self._shown(value)}: supported values: {known}"
        self._add("FieldValueNotSupported", field, text)

    def duplicate(self, field: str, value: object, detail: str = "") -> None:
        """Say that a value is there twice."""
        self._add(
            "FieldValueDuplicate", field, f"Duplicate value: {self._shown(value)}{_after(detail)}"
        )

    def forbidden(self, field: str, detail: str) -> None:
        """Say that a field cannot be set, or not now."""
        self._add("FieldValueForbidden", field, f"Forbidden: {detail}")

    def not_found(self, field: str, value: object) -> None:
        """Say that a value refers to nothing."""
        self._add("FieldValueNotFound", field, f"Not found: {self._shown(value)}")

    def too_long(self, field: str, bytes_max: int) -> None:
        """Say how long a value can be."""
        text = f"Too long: may not be more than {bytes_max} bytes"
        self._add("FieldValueTooLong", field, text)

    def too_many(self, field: str, number: int, number_max: int) -> None:
        """Say how many items a list can have."""
        text = f"Too many: {number}: must have at most {number_max} item{'s' * (number_max != 1)}"
        self._add("FieldValueTooMany", field, text)

    def _add(self, reason: str, field: str, message: str) -> None:
        if self._is_full:
            self.append(_OMITTED_CAUSE)
        else:
            self._characters += len(message)
            self.append(
                FieldError(reason, abridged(message, _MESSAGE_CHARACTERS_MAX), abridged(field))
            )

    def _shown(self, value: object) -> str:
        return "" if self._is_full else shown(value)

    @property
    def _is_full(self) -> bool:
        return len(self) >= _CAUSES_MAX or self._characters > _CHARACTERS_MAX


def _after(detail: str) -> str:
    return f": {detail}" if detail else ""


def shown(value: object) -> str:
    """Return a value as messages quote it."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
