"""Formats label selectors as text, like `metav1.FormatLabelSelector`."""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

_FORMATS: Final = {
    "In": "{key} in ({values})",
    "NotIn": "{key} notin ({values})",
    "Exists": "{key}",
    "DoesNotExist": "!{key}",
}


def format_label_selector(selector: Mapping[str, Any] | None) -> str:
    """Format a `LabelSelector` or a plain map of labels, such as `app=web,tier in (a,b)`."""
    selector = selector or {}
    is_plain = all(isinstance(value, str) for value in selector.values())
    labels = selector if is_plain else selector.get("matchLabels") or {}
    terms = [(key, f"{key}={value}") for key, value in labels.items()]
    for requirement in () if is_plain else selector.get("matchExpressions") or ():
        key, values = requirement["key"], ",".join(sorted(requirement.get("values", ())))
        text = _FORMATS.get(requirement["operator"], "<error>").format(key=key, values=values)
        terms.append((key, text))
    return ",".join(text for _, text in sorted(terms, key=itemgetter(0)))
