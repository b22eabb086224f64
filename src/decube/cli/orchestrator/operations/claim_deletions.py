"""What commands say before and after they delete bound claims."""

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from decube.cli.kubernetes.options import Session
from decube.cli.terminal.errors import report
from decube.kit.errors import DecubeError
from decube.kit.text import count_of
from decube.kube.deleted_volumes import DELETED_VOLUMES_PATH
from decube.kube.deleted_volumes.types import (
    AffectedClaim,
    DeletionPreview,
    DeletionPreviewRequest,
    DeletionTarget,
)

_SHOWN_MAX: Final = 20


async def read_affected_claims(
    session: Session, targets: Iterable[DeletionTarget]
) -> list[AffectedClaim] | None:
    """Return the bound claims that would go with some objects; None if the server cannot tell."""
    request = DeletionPreviewRequest(list(targets))
    try:
        response = await session.api.call("POST", f"{DELETED_VOLUMES_PATH}_", request)
    except DecubeError:  # It is of an older release, or not DeCube.
        return None
    return msgspec.convert(response, DeletionPreview).claims


def show_affected_claims(claims: Sequence[AffectedClaim]) -> str:
    """Print each claim with its users and its fate. Return how a question counts them."""
    for claim in claims[:_SHOWN_MAX]:
        report(f"the claim {claim.namespace}/{claim.name} {claim.summary}")
    if rest := claims[_SHOWN_MAX:]:
        erased = sum(claim.fate == "Erased" for claim in rest)
        report(f"and {len(rest)} more" + f", of which {erased} are erased for good" * bool(erased))
    return count_of(len(claims), "bound claim")


def show_how_to_undelete(claims: Sequence[AffectedClaim]) -> None:
    """Name the command that brings deleted claims back."""
    kept = [claim for claim in claims if claim.fate == "Undeletable"]
    when = ", once the pods have stopped" * any(claim.pods for claim in kept)
    if len(kept) == 1:
        command = f"decube volumes undelete {kept[0].name} -n {kept[0].namespace}"
        report(f"the files of {kept[0].name} are kept for now: `{command}` brings them back{when}")
    elif kept:
        namespace, *others = {claim.namespace for claim in kept}
        option = "" if others else f" -n {namespace}"
        report(
            f"the files of {len(kept)} claims are kept for now: see `decube volumes list "
            f"--deleted{option}` and `decube volumes undelete CLAIM{option}`{when}"
        )
