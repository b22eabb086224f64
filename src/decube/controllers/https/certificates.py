"""Fills the TLS Secrets of Ingresses that have the annotation `decube.io/certificate`.

It reconciles a namespace at a time, because its Ingresses can share a Secret. It changes only
Secrets with its label, and deletes none. A problem becomes an event and an annotation of the
Ingress, from which `decube why` and `decube doctor` read it.
"""

from __future__ import annotations

import base64
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Final, override

import msgspec

from decube.controllers.https import requests
from decube.controllers.https.orders import AcmeOrders, Job, Progress
from decube.controllers.https.records import read_account, secret_value
from decube.controllers.https.routes import reachable_web_urls
from decube.controllers.runtime.controller import ObjectController
from decube.controllers.runtime.plan import (
    CreateStep,
    EventToRecord,
    ReconcilePlan,
    attach_events_to_api_write,
    plan_update,
    shortest_requeue_delay_s,
)
from decube.controllers.runtime.watches import Watch
from decube.kit.crypto.ca import LeafRequest, Validity, issue_certificate
from decube.kit.crypto.certificates import certificate_info, read_certificates
from decube.kit.crypto.summary import summarize_certificate
from decube.kube.api import Namespace
from decube.kube.kinds import INGRESSES, NAMESPACES, SECRETS, SERVICES
from decube.kube.metadata import (
    ObjectKey,
    annotations_of,
    is_terminating,
    key_of,
    labels_of,
    name_of,
    uid_of,
)
from decube.model import https
from decube.model.https import CertificateProblem

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from datetime import datetime

    from decube.apiserver.identity.ingress import IngressIdentity
    from decube.controllers.https.requests import CertificateRequest
    from decube.controllers.runtime.controller import ControllerContext
    from decube.controllers.runtime.plan import Step
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Ingress, Secret

_LIFETIME: Final = timedelta(days=90)
_RESYNC_S: Final = 600.0
_WEB_POLL_S: Final = 10.0
_TLS_TYPE: Final = "kubernetes.io/tls"
_NO_ACCOUNT: Final = CertificateProblem(
    "AcmeNotEnabled",
    "the cluster has no ACME CA",
    "an administrator runs `decube https enable --agree-tos`",
)


def _map_ingress(changed: CachedObject, _: CacheSnapshot) -> Iterable[ObjectKey]:
    return [("", changed.namespace)] if requests.mentions_certificates(changed) else ()


def _map_secret(changed: CachedObject, snapshot: CacheSnapshot) -> Iterable[ObjectKey]:
    is_settings = changed.key == (https.NAMESPACE, https.SETTINGS_SECRET)
    cached = snapshot.list_undecoded_objects(INGRESSES, None if is_settings else changed.namespace)
    return {("", item.namespace) for item in cached if requests.mentions_certificates(item)}


class IngressCertificateController(ObjectController[Namespace]):
    """Issues and renews the certificates of Ingresses, by ACME or with the Ingress CA."""

    name = "ingress-certificate-controller"
    kind = NAMESPACES
    watches = (Watch(INGRESSES, _map_ingress), Watch(SECRETS, _map_secret))
    reads = (SERVICES,)
    workers = 8

    def __init__(
        self, identity: IngressIdentity, web_urls: Callable[[], Sequence[str] | None]
    ) -> None:
        self._identity = identity
        self._web_urls = web_urls
        self._orders = AcmeOrders(identity)

    @override
    async def reconcile(
        self, namespace: Namespace, snapshot: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        ingresses = requests.list_marked_ingresses(snapshot, name_of(namespace))
        if not ingresses or is_terminating(namespace):
            return ReconcilePlan()
        plan, teams = ReconcilePlan(requeue_after_s=_RESYNC_S), requests.hosts_of_teams(snapshot)
        problems: dict[str, CertificateProblem | None] = {}
        for request, denial in requests.review_requests(
            snapshot, name_of(namespace), ingresses, teams
        ):
            problem = denial
            if (https.NAMESPACE, https.WEB_INGRESS) in map(key_of, request.ingresses):
                problem = problem or reachable_web_urls(self._web_urls())[1]
                _requeue(plan, _WEB_POLL_S)
            problem = problem or await self._fill_secret(namespace, request, plan, context)
            for name in map(name_of, request.ingresses):
                problems[name] = problems.get(name) or problem
        for ingress in ingresses:
            _plan_report(plan, ingress, problems.get(name_of(ingress)))
        return plan

    async def _fill_secret(
        self,
        namespace: Namespace,
        request: CertificateRequest,
        plan: ReconcilePlan,
        context: ControllerContext,
    ) -> CertificateProblem | None:
        """Add the write of a new certificate to the plan. Return what hinders the next one."""
        snapshot, key = context.new_cache_snapshot(), (name_of(namespace), request.secret_name)
        secret = snapshot.get(SECRETS, *key)
        if snapshot.is_object_unreadable(SECRETS, *key) or (secret and not _is_ours(secret)):
            cause = f"the Secret {request.secret_name} exists, and DeCube does not manage it"
            return CertificateProblem("SecretNotManaged", cause, "delete it, or name another one")
        now, extra = context.clock.now(), {}
        if request.issuer == https.CLUSTER_CA:
            progress = self._issue_if_due(request, secret, now)
            extra = {"ca.crt": self._identity.ca_bundle}
        elif account := read_account(snapshot):
            name = request.record_name(uid_of(namespace), account.settings.directory)
            job = Job(name, request.hosts, _traefik_addresses(snapshot), account, namespace)
            progress = await self._orders.advance(job, context)
        else:
            return _with_expiry(_NO_ACCOUNT, request, secret, now)
        _requeue(plan, progress.next_step_at_s - context.clock.now().timestamp())
        if progress.chain:
            values = {"tls.crt": progress.chain, "tls.key": progress.key, **extra}
            plan.steps += _plan_secret(key, request, secret, values)
        return progress.problem and _with_expiry(progress.problem, request, secret, now)

    def _issue_if_due(
        self, request: CertificateRequest, secret: Secret | None, now: datetime
    ) -> Progress:
        next_s, authority = now.timestamp() + _RESYNC_S, self._identity.ca.signer()
        if secret is not None and secret_value(secret, "tls.key"):
            with suppress(ValueError):
                chain = secret_value(secret, "tls.crt")
                leaf = read_certificates(chain)[0]
                if (
                    leaf.issuer == authority.certificate.subject
                    and sorted(certificate_info(leaf).names) == request.hosts
                    and not summarize_certificate(chain).validity.needs_renewal(now)
                    and secret_value(secret, "ca.crt") == self._identity.ca_bundle.encode()
                ):
                    return Progress("", "", None, next_s)
        wish = LeafRequest("DeCube Ingress", request.hosts, server=True, client=False)
        pair = issue_certificate(authority, wish, Validity(now, _LIFETIME))
        return Progress(pair.certificate.decode(), pair.private_key.decode(), None, next_s)


def _requeue(plan: ReconcilePlan, delay_s: float) -> None:
    plan.requeue_after_s = shortest_requeue_delay_s((plan.requeue_after_s, max(delay_s, 0.0)))


def _is_ours(secret: Secret) -> bool:
    return https.ISSUER_KEY in labels_of(secret) and secret.get("type") == _TLS_TYPE


def _traefik_addresses(snapshot: CacheSnapshot) -> list[str]:
    if (service := snapshot.get(SERVICES, https.NAMESPACE, "traefik")) is None:
        return []
    entries = service.get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    return [entry["ip"] for entry in entries if entry.get("ip")]


def _plan_secret(
    key: ObjectKey, request: CertificateRequest, secret: Secret | None, values: dict[str, str]
) -> list[Step]:
    data = {name: base64.b64encode(value.encode()).decode() for name, value in values.items()}
    if secret is not None and secret.get("data") == data:
        return []
    label = {https.ISSUER_KEY: request.issuer}

    def fill(old: Secret) -> Secret:
        if not _is_ours(old):
            return old
        return {
            **old,
            "metadata": {**old["metadata"], "labels": labels_of(old) | label},
            "data": data,
        }

    empty: Secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"namespace": key[0], "name": key[1], "labels": label},
        "type": _TLS_TYPE,
    }
    step: Step = CreateStep(SECRETS, fill(empty)) if secret is None else plan_update(secret, fill)
    end = summarize_certificate(values["tls.crt"].encode()).validity.not_after
    issued = f"the Secret {key[1]} has a certificate that is valid until {end:%Y-%m-%d %H:%M} UTC"
    failed = "cannot write the Secret {name}: {error}"
    ingress = request.ingresses[0]
    return [
        attach_events_to_api_write(
            step,
            on_success=EventToRecord("CertificateIssued", issued, involved_object=ingress),
            on_failure=EventToRecord(
                "SecretNotWritten", failed, is_warning=True, involved_object=ingress
            ),
        )
    ]


def _with_expiry(
    problem: CertificateProblem, request: CertificateRequest, secret: Secret | None, now: datetime
) -> CertificateProblem:
    """Make it a warning while the old certificate has all hosts and a sixth of its lifetime."""
    try:
        leaf = read_certificates(secret_value(secret, "tls.crt") if secret else b"")[0]
    except ValueError:
        return problem
    if not set(request.hosts) <= set(certificate_info(leaf).names):
        return problem
    start, end = leaf.not_valid_before_utc, leaf.not_valid_after_utc
    verb = "expires" if now < end else "expired"
    return CertificateProblem(
        problem.reason,
        f"{problem.message}; the current one {verb} at {end:%Y-%m-%d %H:%M} UTC",
        problem.next_step,
        "warning" if end - now > (end - start) / 6 else "error",
    )


def _plan_report(plan: ReconcilePlan, ingress: Ingress, problem: CertificateProblem | None) -> None:
    text = msgspec.json.encode(problem).decode() if problem else ""
    if annotations_of(ingress).get(https.PROBLEM_ANNOTATION, "") != text:
        # As a status update, which admission allows even if a team has lost the host.
        report = partial(requests.with_annotation, https.PROBLEM_ANNOTATION, text)
        plan.steps.append(plan_update(ingress, report, "status"))
    if problem:
        message = f"{problem.message}; {problem.next_step}"
        event = EventToRecord(problem.reason, message, is_warning=True, involved_object=ingress)
        plan.events.append(event)
