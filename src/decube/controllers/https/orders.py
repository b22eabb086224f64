"""Gets and renews ACME certificates, one short step in each reconciliation.

Each step is saved in the `OrderRecord` before the next one, so a new leader continues an order
instead of repeating it. Only the pauses between self-checks, which cost the CA nothing, are in
memory.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import UTC, datetime
from importlib import import_module
from itertools import filterfalse
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from cryptography.hazmat.primitives.asymmetric import ec

from decube.controllers.https import self_check
from decube.controllers.https.dns_proofs import publish_proofs, remove_proofs
from decube.controllers.https.limits import Limits
from decube.controllers.https.records import CaFailure, list_records, load_record, save_record
from decube.kit.crypto.ca import key_pem
from decube.kit.crypto.certificates import key_matches, read_certificates, read_private_key
from decube.kit.crypto.summary import summarize_certificate
from decube.kit.tasks import run_in_network_thread
from decube.kube.kinds import SECRETS
from decube.kube.metadata import name_of
from decube.model.https import NAMESPACE, CertificateProblem

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.apiserver.identity.ingress import IngressIdentity
    from decube.controllers.https.acme_client import AcmeClient
    from decube.controllers.https.records import Account, OrderRecord
    from decube.controllers.runtime.controller import ControllerContext
    from decube.kube.api import Namespace

_HOUR_S: Final = 3600.0
_SELF_CHECK_PAUSE_S_MAX: Final = 60.0
_ROUTING_S: Final = 5.0
_SELF_CHECKS_MAX: Final = 4096
_POLL_S_MAX: Final = 300.0
_DAMAGE_POLL_S: Final = 5.0
_SLOW_ORDER_S: Final = 900.0
_SLOW_ORDER: Final = CertificateProblem(
    "OrderFailed",
    "the CA has neither completed nor rejected the order within 15 minutes",
    "see whether the CA waits for an approval, or has an outage; DeCube keeps asking",
)


class Job(NamedTuple):
    """A certificate to keep valid: its record's name, its hosts, and the addresses of Traefik."""

    name: str
    hosts: Sequence[str]
    nodes: Sequence[str]
    account: Account
    namespace: Namespace


class Progress(NamedTuple):
    """The latest certificate, if any, what hinders the next one, and when to continue."""

    chain: str
    key: str
    problem: CertificateProblem | None
    next_step_at_s: float


class _FailedCheck(NamedTuple):
    problem: CertificateProblem
    pause_s: float
    retry_at_s: float
    settings_version: str

    @property
    def is_expected(self) -> bool:
        """Whether Traefik may just not have loaded the route of a new host yet."""
        return self.problem.reason == self_check.NOT_ROUTED and self.pause_s < _ROUTING_S


class AcmeOrders:
    """The ACME orders of one leader."""

    def __init__(self, identity: IngressIdentity) -> None:
        self._identity = identity
        self._client: tuple[Account, AcmeClient] | None = None
        self._client_lock = asyncio.Lock()
        self._failed_checks: dict[str, _FailedCheck] = {}

    async def advance(self, job: Job, context: ControllerContext) -> Progress:
        """Take the next step if one is due. Raises `StatusError` if the store fails."""
        record = await load_record(context.registry, job.name)
        if record is not None:
            return await self._advance(job, record, context)
        next_s = context.clock.now().timestamp() + _DAMAGE_POLL_S
        return Progress("", "", _damaged_record_problem(job), next_s)

    async def _advance(self, job: Job, record: OrderRecord, context: ControllerContext) -> Progress:
        if record.account != job.account.uid:
            record.account, record.order_url = job.account.uid, ""
        if record.settings_version != job.account.version:
            record.settings_version, record.retry_at_s = job.account.version, 0
            record.failures = record.check_renewal_at_s = 0
        now_s = context.clock.now().timestamp()
        if now_s >= _next_step_at_s(record):
            is_due = now_s >= record.renew_at_s
            if is_due and not record.order_url and (failed := await self._check(job, now_s)):
                problem = None if failed.is_expected else failed.problem
                return Progress(record.chain, record.key, problem, failed.retry_at_s)
            if not record.written_at_s and (denial := await _open_record(job, record, context)):
                return Progress("", "", denial, now_s + _HOUR_S)
            await self._take_step(job, record, context)
        problem, next_s = record.problem, _next_step_at_s(record)
        if problem and not record.order_url:
            time = f"{datetime.fromtimestamp(next_s, UTC):%Y-%m-%d %H:%M} UTC"
            problem = msgspec.structs.replace(
                problem, message=f"{problem.message}; retry at {time}"
            )
        return Progress(record.chain, record.key, problem, next_s)

    async def _take_step(self, job: Job, record: OrderRecord, context: ControllerContext) -> None:
        now_s = context.clock.now().timestamp()
        try:
            if record.order_url:
                await self._continue_order(job, record, context)
            elif now_s >= record.renew_at_s:
                await self._create_order(job, record, context)
            else:
                await self._check_renewal_time(job, record, context)
        except CaFailure as failure:
            record.note_failure(failure, context.clock.now().timestamp())
        await save_record(context.registry, job.name, record, now_s)
        if record.proofs and not record.order_url:
            await remove_proofs(record, job.account.settings)
            await save_record(context.registry, job.name, record, now_s)

    async def _check(self, job: Job, now_s: float) -> _FailedCheck | None:
        last = self._failed_checks.pop(job.name, None)
        if last and last.settings_version != job.account.version:
            last = None
        if last is None or now_s >= last.retry_at_s:
            expected = self._identity.key_authorization(job.account.uid, self_check.TOKEN)
            settings = job.account.settings
            for host in filterfalse(settings.dns_zone_of, job.hosts):
                if problem := await self_check.check_host(host, expected, job.nodes, settings):
                    break
            else:
                return None
            pause_s = min(last.pause_s * 1.5 if last else 1.0, _SELF_CHECK_PAUSE_S_MAX)
            last = _FailedCheck(problem, pause_s, now_s + pause_s, job.account.version)
        if len(self._failed_checks) >= _SELF_CHECKS_MAX:
            del self._failed_checks[next(iter(self._failed_checks))]
        self._failed_checks[job.name] = last
        return last

    async def _create_order(
        self, job: Job, record: OrderRecord, context: ControllerContext
    ) -> None:
        # A store that cannot keep the order, as when it is full, must not cause many of them.
        record.order_key = key_pem(ec.generate_private_key(ec.SECP256R1())).decode()
        record.ordered_at_s, record.stale_reads = context.clock.now().timestamp(), 0
        await save_record(context.registry, job.name, record, record.ordered_at_s)
        record.order_url, _ = await self._call(
            job, context, lambda client: client.create_order(job.hosts, record.chain)
        )

    async def _continue_order(
        self, job: Job, record: OrderRecord, context: ControllerContext
    ) -> None:
        url, key = record.order_url, record.order_key
        (chain, proofs), retry_after_s = await self._call(
            job, context, lambda client: client.advance_order(url, key, job.hosts)
        )
        settings = job.account.settings
        if proofs and await publish_proofs(proofs, settings, (job.name, record), context):
            (chain, _), retry_after_s = await self._call(
                job, context, lambda client: client.advance_order(url, key, job.hosts, proofs)
            )
        now_s = context.clock.now().timestamp()
        if not chain:
            if now_s - record.ordered_at_s > _SLOW_ORDER_S and record.problem is None:
                record.problem = _SLOW_ORDER
            pause_s = max(1.0, min((now_s - record.ordered_at_s) / 4, _POLL_S_MAX))
            record.retry_at_s = now_s + max(pause_s, min(retry_after_s, _HOUR_S))
            return
        _require_usable(chain, key, now_s)
        record.chain, record.key, record.issued_at_s = chain, key, now_s
        record.order_url = record.order_key = ""
        record.failures, record.problem, record.check_renewal_at_s = 0, None, 0
        record.renew_at_s = plan_renewal_s(chain, now_s, None)

    async def _check_renewal_time(
        self, job: Job, record: OrderRecord, context: ControllerContext
    ) -> None:
        """Ask for the CA's renewal window (RFC 9773). Without a response, the plan stays."""
        pause_s = _HOUR_S
        with suppress(CaFailure):
            suggested, retry_after_s = await self._call(
                job, context, lambda client: client.renewal_time(record.chain)
            )
            record.renew_at_s = plan_renewal_s(record.chain, record.issued_at_s, suggested)
            pause_s = min(max(retry_after_s or 6 * _HOUR_S, 60.0), 24 * _HOUR_S)
        record.check_renewal_at_s = context.clock.now().timestamp() + pause_s

    async def _call[T](
        self, job: Job, context: ControllerContext, call: Callable[[AcmeClient], T]
    ) -> tuple[T, float]:
        """Return the result of a blocking call, and the `Retry-After` of its last response."""
        async with self._client_lock:
            if self._client is None or self._client[0] != job.account:
                module = await asyncio.to_thread(import_module, f"{__package__}.acme_client")
                key = self._identity.account_key(job.account.uid)
                client = module.AcmeClient(job.account.settings, key, context.clock)
                self._client = job.account, client
            client = self._client[1]
            return await run_in_network_thread(lambda: call(client)), client.retry_after_s


def _damaged_record_problem(job: Job) -> CertificateProblem:
    return CertificateProblem(
        "OrderRecordDamaged",
        "the record of its orders is damaged, so a new one could exceed the CA's rate limits",
        f"to order anew, an administrator runs `decube delete secret/{job.name} -n {NAMESPACE}`",
    )


async def _open_record(
    job: Job, record: OrderRecord, context: ControllerContext
) -> CertificateProblem | None:
    """Count a new record towards its namespace. Return why the namespace may have no more."""
    record.namespace, record.directory = name_of(job.namespace), job.account.settings.directory
    record.created_at_s = now_s = context.clock.now().timestamp()
    await context.wait_until_caches_are_current([SECRETS])
    others = list_records(context.new_cache_snapshot(), record.namespace)
    return Limits.of_namespace(job.namespace).check_first_order(others, record.directory, now_s)


def plan_renewal_s(chain: str, issued_at_s: float, suggested: datetime | None) -> float:
    """Return when to renew: as the CA suggests, or else after two thirds of the lifetime.

    Never at once, so that a CA that always says "now" causes no loop, and never after 90 %.
    """
    validity = summarize_certificate(chain.encode()).validity
    start_s, end_s = validity.not_before.timestamp(), validity.not_after.timestamp()
    planned_s = suggested.timestamp() if suggested else start_s + (end_s - start_s) * 2 / 3
    earliest_s = issued_at_s + min((end_s - issued_at_s) / 3, _HOUR_S)
    return max(earliest_s, min(planned_s, end_s - (end_s - start_s) / 10))


def _next_step_at_s(record: OrderRecord) -> float:
    due_s = 0 if record.order_url else min(record.renew_at_s, record.check_renewal_at_s)
    return max(due_s, record.retry_at_s, record.blocked_until_s)


def _require_usable(chain: str, key: str, now_s: float) -> None:
    with suppress(ValueError):
        leaf = read_certificates(chain.encode())[0]
        is_current = leaf.not_valid_after_utc.timestamp() > now_s
        if is_current and key_matches(leaf, read_private_key(key.encode())):
            return
    raise CaFailure("the CA sent an expired or unusable certificate", "check the server's clock")
