"""Reads what a client sent for a kind: types, unknown fields and defaults."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.kit.document_limits import TooLarge
from decube.parts.orchestrator.model.errors import StatusError, bad_request
from decube.parts.orchestrator.model.schema.reading import Unknown, read
from decube.parts.orchestrator.model.schema.types import type_of
from decube.parts.orchestrator.model.schema.values import WrongType

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.options import WriteOptions

_encode = msgspec.json.Encoder().encode


def accept(
    kind: ResourceKind, sent: Object, options: WriteOptions, stored: Object | None = None
) -> Object:
    """Return an object in the form in which Kubernetes stores it. Raises `StatusError`.

    The parts that it shares with the `stored` one have that form already, unless the definition of
    a custom kind has changed it.
    """
    given = (sent.get("apiVersion") or kind.api_version, sent.get("kind") or kind.kind)
    if given != (kind.api_version, kind.kind):
        raise bad_request(
            f"the API version in the data ({given[0]}) and kind ({given[1]}) do not match the "
            f"expected API version ({kind.api_version}) and kind ({kind.kind})"
        )
    unknown = Unknown()
    known = {} if stored is None or kind.custom is not None else _shared(sent, stored)
    new = {name: value for name, value in sent.items() if name not in known} if known else sent
    try:
        if kind.custom is None:
            item = read(new, type_of(kind.api_version, kind.kind), unknown)
        else:
            item = kind.custom.read(sent, unknown)
    except TooLarge as error:
        raise StatusError("RequestEntityTooLarge", f"the object is too large: {error}") from error
    except WrongType as error:
        raise bad_request(
            f'{kind.kind} in version "{kind.version}" cannot be handled as a {kind.kind}: {error}'
        ) from error
    faults = [*(f'unknown field "{path}"' for path in unknown.paths), *options.faults]
    report_unknown(kind, faults, options)
    return {**item, **known, "kind": kind.kind, "apiVersion": kind.api_version}


def _shared(sent: Object, stored: Object) -> Object:
    """Return the parts of an object that are the same, also in their types: true is not 1."""
    return {
        name: value
        for name, value in sent.items()
        if isinstance(value, dict) and name in stored and _encode(value) == _encode(stored[name])
    }


def report_unknown(kind: ResourceKind, faults: list[str], options: WriteOptions) -> None:
    """Refuse unknown and repeated fields, or warn of them, as the client wants it."""
    if not faults or options.validation == "Ignore":
        return
    if options.validation == "Strict":
        raise bad_request(
            f'{kind.kind} in version "{kind.version}" cannot be handled as a {kind.kind}: strict '
            f"decoding error: {', '.join(faults)}"
        )
    options.warnings += faults
