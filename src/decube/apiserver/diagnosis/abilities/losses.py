"""The result of comparing two surveys."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding


class Loss(NamedTuple):
    """Something that worked, and no longer does. As a suspicion, objects cannot tell if it does."""

    finding: Finding
    affected: Sequence[DiagnosedObjectRef] = ()
    """Whom it concerns besides its subject, the most certain first."""
