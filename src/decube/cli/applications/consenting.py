"""Asks for the consents that the server will require of a deployment, before anything is built."""

import sys
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from decube.cli.terminal.confirmation import confirm, is_interactive
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from decube.applications.consents import Consent
    from decube.applications.objects import Application
    from decube.applications.origin import Origin
    from decube.client.kubernetes.resource import Object

Allow = Annotated[
    tuple[str, ...],
    Parameter(
        negative=(),
        help="Agree to one kind of change that needs consent, such as remove-service, "
        "publish-port, drop-https, isolate or replace-project. Can be repeated; --yes agrees to "
        "all.",
    ),
]


async def review(
    application: Application, objects: Sequence[Object], origin: Origin
) -> Sequence[Consent]:
    """Return the consents that a deployment needs. Raises `Conflict` if others have its ports."""
    import msgspec

    from decube.applications.projects.types import PROJECTS_PATH, Review, ReviewRequest
    from decube.applications.revisions import without_secret_data

    path = f"{PROJECTS_PATH}/{application.namespace}/{application.name}/review"
    request = ReviewRequest(objects=without_secret_data(objects), origin=origin)
    try:
        found = msgspec.convert(await application.api.call("POST", path, request), Review)
    except NotFound:  # A server without this route accepts no deployment, but has dry runs.
        return ()
    for warning in found.warnings:
        print(f"warning: {escape_controls(warning)}", file=sys.stderr)
    return found.consents


def obtain_consents(
    needed: Sequence[Consent], allowed: Collection[str], *, yes: bool
) -> tuple[str, ...]:
    """Return the codes to which the user agrees. Raises `DecubeError` unless that is all needed."""
    from decube.applications.consents import describe, require_consents

    missing = [consent for consent in needed if consent.code not in allowed]
    if missing and not yes:
        if not is_interactive():
            require_consents(missing, allowed)
        confirm(escape_controls(describe(missing)), yes=False)
    return tuple(sorted({*allowed, *(consent.code for consent in needed)}))
