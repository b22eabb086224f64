"""Recognizes what `decube deploy` writes, for the server's deployments and for their plans."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.kube.metadata import Object

DEPLOY_MANAGER: Final = "decube-deploy"
"""The field manager."""
_HASHED_NAME: Final = re.compile(r".+-[0-9a-f]{10}")


def is_secret_of_revision(secret: Object) -> bool:
    """Return whether the role `deploy` may write a Secret, without a right to any."""
    is_plain = secret.get("type", "Opaque") == "Opaque" and secret.get("immutable") is True
    return is_plain and bool(_HASHED_NAME.fullmatch(secret["metadata"]["name"]))
