"""Keeps a restore from lifting the limits of a namespace. Does no IO.

Who may create pods in a namespace without Pod Security is root on the nodes, and the annotations of
a team grant host names and exceptions. So the stricter of the restored and the later version holds.
"""

from __future__ import annotations

import math
import re
from typing import Any, Final

import msgspec

from decube.kube.teams.policy import ANNOTATION_PREFIX, TEAM_LABEL
from decube.model.recovery import decode_object

_ENFORCE: Final = "pod-security.kubernetes.io/enforce"
_VERSION: Final = f"{_ENFORCE}-version"
_LEVELS: Final = ("privileged", "baseline", "restricted")


class _Metadata(msgspec.Struct):
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class _Namespace(msgspec.Struct):
    metadata: _Metadata


def narrow_namespace(restored: bytes, later: bytes) -> bytes | None:
    """Return a restored Namespace with the limits of its later version; None if it has them."""
    try:
        old, new = (
            msgspec.json.decode(value, type=_Namespace).metadata for value in (restored, later)
        )
    except msgspec.DecodeError, UnicodeDecodeError:
        return None
    labels, annotations = dict(old.labels), old.annotations
    if _strictness(new) > _strictness(old):
        labels.pop(_VERSION, None)
        labels |= {name: new.labels[name] for name in (_ENFORCE, _VERSION) if name in new.labels}
    if TEAM_LABEL in new.labels:
        labels.setdefault(TEAM_LABEL, new.labels[TEAM_LABEL])
        annotations = _common_team_grants(old, new)
    if (labels, annotations) == (old.labels, old.annotations):
        return None
    item = decode_object(restored)
    fields: dict[str, Any] = {"labels": labels, "annotations": annotations}
    metadata = {name: value for name, value in item["metadata"].items() if name not in fields}
    metadata |= {name: value for name, value in fields.items() if value}
    return msgspec.json.encode(item | {"metadata": metadata})


def _strictness(metadata: _Metadata) -> tuple[int, float]:
    """Rank the enforced level, then its version. Admission takes unknown ones for the strictest."""
    level = metadata.labels.get(_ENFORCE, _LEVELS[0])
    pinned = re.fullmatch(r"v1\.(0|[1-9][0-9]*)", metadata.labels.get(_VERSION, ""))
    rank = _LEVELS.index(level if level in _LEVELS else _LEVELS[-1])
    return rank, float(pinned[1]) if pinned else math.inf


def _common_team_grants(old: _Metadata, new: _Metadata) -> dict[str, str]:
    """Return the annotations with the grants of both versions. Without a team, all was allowed."""
    granted = old if TEAM_LABEL in old.labels else new
    annotations = {
        name: text
        for name, text in old.annotations.items()
        if not name.startswith(ANNOTATION_PREFIX)
    }
    for name, text in granted.annotations.items():
        if name.startswith(ANNOTATION_PREFIX):
            entries, remaining = _entries(text), set(_entries(new.annotations.get(name, "")))
            kept = [entry for entry in entries if entry in remaining]
            if kept:
                annotations[name] = text if kept == entries else ",".join(kept)
    return annotations


def _entries(text: str) -> list[str]:
    return text.replace(",", " ").split()
