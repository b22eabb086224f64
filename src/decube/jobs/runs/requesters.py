"""Who counts as the requester of a run, and so cannot approve it. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.model.run_tokens import acting_run_of

if TYPE_CHECKING:
    from decube.access.users import User


def requesters_behind(user: User) -> tuple[str, ...]:
    """Return who requested the run whose token a user has; nobody for other users."""
    return (acting_run_of(user.extra).requester,) if user.method == "run-token" else ()
