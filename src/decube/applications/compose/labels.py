"""Translates Docker's labels, whose names are free text, into annotations."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

OTHER_LABELS_ANNOTATION: Final = "decube.io/other-labels"
"""A JSON object with the labels whose names no annotation can have."""
_SETTING: Final = re.compile(r"([-a-z0-9]+\.)*(decube|kubernetes|k8s|prometheus)\.io/")
_DNS_LABEL: Final = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_ANNOTATION_NAME: Final = re.compile(
    rf"((?=[^/]{{1,253}}/){_DNS_LABEL}(\.{_DNS_LABEL})*/)?[a-z0-9]([-a-z0-9_.]{{0,61}}[a-z0-9])?",
    re.ASCII | re.IGNORECASE,
)
_PASSWORDS: Final = re.compile(r"traefik\..+\.(basic|digest)auth\.users.*", re.IGNORECASE)


def key_of_label(name: str) -> str:
    """Return what stands for a label or an annotation in `Service.keys_with_values`."""
    return f"labels.{name}"


def is_setting(name: str) -> bool:
    """Return whether a program of the cluster reads an annotation, so that it must stay."""
    return _SETTING.match(name) is not None


def is_left_out(name: str, keys_with_values: Collection[str]) -> bool:
    """Return whether a label would only show the value of a variable or a password to viewers."""
    if _PASSWORDS.fullmatch(name):  # They could crack its hash.
        return True
    return key_of_label(name) in keys_with_values and not is_setting(name)


def labels_as_annotations(
    labels: Mapping[str, str] | None, keys_with_values: Collection[str]
) -> dict[str, str]:
    """Return annotations that the server accepts, for all labels that are not left out."""
    annotations, others = dict[str, str](), dict[str, str]()
    for name, value in (labels or {}).items():
        if not is_left_out(name, keys_with_values):
            (annotations if _ANNOTATION_NAME.fullmatch(name) else others)[name] = value
    if others:
        annotations[OTHER_LABELS_ANNOTATION] = json.dumps(others, sort_keys=True)
    return annotations
