"""YAML in which the texts of a job need no quotes: `default: 1.10` is the text `1.10`.

Import this module only to read a file: it imports the YAML library.
"""

from typing import Any, Final

from decube.kit.yaml_documents import Scalar

_TEXTS: Final = frozenset(
    {"name", "description", "image_name", "command", "labels", "requires", "resource_version"}
    | {"authorized_groups", "author", "contributors", "organization"}
    | {"choices", "default", "pattern"}
)
"""Fields that contain only texts, where YAML would read 3, true or a date as another type."""
_NUMBERS_BY_LABEL: Final = "max_running_by_label"


def typed(
    value: Any,  # noqa: ANN401 - what YAML holds
    text_fields: frozenset[str] = _TEXTS,
    *,
    is_text: bool = False,
) -> Any:  # noqa: ANN401
    """Resolve the scalars of a document, except in text fields. Raises `ValueError`."""
    if isinstance(value, list):
        return [typed(item, text_fields, is_text=is_text) for item in value]
    if isinstance(value, dict):
        return {
            typed(key): typed(item, frozenset())
            if key == _NUMBERS_BY_LABEL
            else typed(item, text_fields, is_text=is_text or key in text_fields)
            for key, item in value.items()
        }
    if not isinstance(value, Scalar):
        return value
    try:
        return str(value) if is_text else value.resolved()
    except ValueError as error:
        raise ValueError(f"{error} (line {value.line})") from error
