"""Publishes the TXT records of DNS-01 challenges, and removes them after their order.

A record is saved in the `OrderRecord` before it is created, so that any leader can remove it.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.controllers.https.name_servers import has_text_record
from decube.controllers.https.records import CaFailure, save_record
from decube.kit.errors import Unavailable
from decube.kit.process.interpreter import python_command
from decube.kit.process.subprocesses import run_program

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.controllers.https.records import OrderRecord, Proof
    from decube.controllers.runtime.controller import ControllerContext
    from decube.model.https import AcmeSettings

_PROPAGATION_S_MAX: Final = 900.0
_UNCHECKED_WAIT_S: Final = 120.0
_PROOFS_MAX: Final = 300
_PROVIDER_HINT: Final = "an administrator checks the --dns options of `decube https enable`"
_log = structlog.get_logger("decube.kubernetes")


async def publish_proofs(
    needed: Sequence[Proof],
    settings: AcmeSettings,
    stored: tuple[str, OrderRecord],
    context: ControllerContext,
) -> bool:
    """Create the records that are missing, and return whether the CA would find them all.

    `stored` is the order's record with its name. Raises `CaFailure` and `StatusError`.
    """
    (name, record), now_s = stored, context.clock.now().timestamp()
    if new := [proof for proof in needed if proof not in record.proofs]:
        record.proofs, record.published_at_s = [*record.proofs, *new][-_PROOFS_MAX:], 0
        await save_record(context.registry, name, record, now_s)
    if not record.published_at_s:
        await _change_records(needed, settings, deletes=False)
        record.published_at_s = now_s
    if not settings.self_check:
        return now_s - record.published_at_s >= _UNCHECKED_WAIT_S
    for proof in needed:
        zone = settings.dns_zone_of(proof.name)
        if not await has_text_record(zone, proof.name, proof.value, settings.resolver):
            if now_s - record.published_at_s < _PROPAGATION_S_MAX:
                return False
            record.published_at_s = 0
            cause = f"the name servers of {zone} lack the new TXT record {proof.name}"
            hint = f"remove a CNAME record of that name, or {_PROVIDER_HINT}"
            raise CaFailure(cause, hint, is_temporary=True)
    return True


async def remove_proofs(record: OrderRecord, settings: AcmeSettings) -> None:
    """Delete the records of ended orders. After a failure, the next step tries again."""
    try:
        await _change_records(record.proofs, settings, deletes=True)
    except CaFailure as failure:
        _log.warning("the TXT records of an ACME order stay for now", error=str(failure))
    else:
        record.proofs = []


async def _change_records(
    proofs: Sequence[Proof], settings: AcmeSettings, *, deletes: bool
) -> None:
    by_zone = defaultdict(list)
    for proof in proofs:
        if zone := settings.dns_zone_of(proof.name):
            by_zone[zone].append(proof)
    if not by_zone:
        return
    provider = {"provider": settings.dns_provider, "options": settings.dns_options}
    request = msgspec.json.encode({**provider, "records": by_zone, "deletes": deletes}).decode()
    try:
        cause = await run_program(
            *python_command("-m", f"{__package__}.dns_provider"), text=request
        )
    except Unavailable:
        cause = "its process failed"  # Its stderr could have credentials.
    if cause:
        message = f"the DNS provider {settings.dns_provider} failed: {cause}"
        raise CaFailure(message, _PROVIDER_HINT, is_temporary=True)
