"""Maps each kind to its checks, and finds the likely cause of a pod that fails by itself.

The checks run for `decube why` and for plans, but not for the list of all problems: what they find
may have no effect yet, and they read more than the rules do.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import islice, product
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, cast

import structlog

from decube.apiserver.diagnosis.abilities.workloads import next_pod_of
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding, ReadForbidden
from decube.apiserver.diagnosis.mistakes import (
    accounts,
    budgets,
    containers,
    policies,
    references,
    roles,
    templates,
)
from decube.apiserver.diagnosis.mistakes.templates import Template
from decube.apiserver.diagnosis.pods import diagnose_memory_kill
from decube.apiserver.diagnosis.restarts import (
    RESTARTED_PODS_MAX,
    diagnose_crash_loop,
    owners_of_pods,
)
from decube.kit.errors import Invalid
from decube.kube import kinds
from decube.kube.metadata import is_terminating
from decube.kube.pods import has_no_containers, is_terminal
from decube.kube.workloads import job_finished_condition

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

    _Check = Callable[[UserScopedLister, DiagnosedObjectRef, Any], Iterator[Finding]]
    _PodCheck = Callable[[UserScopedLister, Template], Iterator[Finding]]

_FINDINGS_MAX: Final = 10
_log = structlog.get_logger("decube.diagnosis")
_OUTSIDE: Final[tuple[_PodCheck, ...]] = (
    accounts.check_account_of_pod,
    policies.check_connections,
    policies.check_dns,
)
_POD_CHECKS: Final[tuple[_PodCheck, ...]] = (
    templates.check_references,
    templates.check_admission,
    templates.check_pull_secrets,
    templates.check_probe_ports,
    containers.check_memory_units,
    containers.check_user,
    containers.check_sub_paths,
    containers.check_next_pod,
    containers.check_listeners,
    *_OUTSIDE,
    budgets.check_budgets_of_pod,
)
_SUSPECTS: Final[Mapping[str, tuple[_PodCheck, ...]]] = {
    "ImagePullFailed": (templates.check_pull_secrets,),
    **dict.fromkeys(
        ("CrashLoopBackOff", "ContainerFailed", "ProbeFailed", "NotReady"),
        (*_OUTSIDE, policies.check_unknown_hosts, policies.check_isolation),
    ),
}
"""What can cause each failure of a pod."""


def _check_pod(
    view: UserScopedLister, subject: DiagnosedObjectRef, obj: Object
) -> Iterator[Finding]:
    if _will_start_containers(subject.kind, obj):
        pod = next_pod_of(subject, obj)
        for check in _POD_CHECKS:
            yield from check(view, Template(subject, pod))


def _check_restarts(
    view: UserScopedLister, subject: DiagnosedObjectRef, obj: Object
) -> Iterator[Finding]:
    if finding := diagnose_crash_loop(view, subject.kind, obj):
        yield finding
        return
    if subject.kind is kinds.PODS:
        yield from filter(None, [diagnose_memory_kill(view, cast("api.Pod", obj))])
        return
    owners = owners_of_pods(view, subject.kind, obj)
    texts = product(owners, (b'"OOMKilled"', b'"Evicted"'))
    killed = (pod for owner, text in texts for pod in view.pods_of_owner_mentioning(owner, text))
    causes = (diagnose_memory_kill(view, pod) for pod in islice(killed, RESTARTED_PODS_MAX))
    if cause := min(filter(None, causes), key=attrgetter("is_suspicion"), default=None):
        finding = templates.mistake(subject, "has had a pod without enough memory", cause)
        yield replace(finding, is_suspicion=cause.is_suspicion)


def _check_webhooks(
    view: UserScopedLister, subject: DiagnosedObjectRef, obj: Object
) -> Iterator[Finding]:
    for webhook in obj.get("webhooks", ()):
        if not (service := webhook["clientConfig"].get("service")):
            view.not_checked[f"the URL of the webhook {webhook['name']}"] = None
            continue
        target = DiagnosedObjectRef(kinds.SERVICES, service["namespace"], service["name"])
        for cause in references.check_backend(view, target, service.get("port", 443)):
            # A policy does not apply to a server that runs on the pod's machine.
            message = f"may not reach the webhook {webhook['name']}"
            yield replace(templates.mistake(subject, message, cause), is_suspicion=True)


def _will_start_containers(kind: ResourceKind, obj: Object) -> bool:
    if kind is kinds.PODS:
        pod = cast("api.Pod", obj)
        return not is_terminal(pod) and not has_no_containers(pod)
    if kind is kinds.JOBS:
        return not job_finished_condition(cast("api.Job", obj))
    return kind is not kinds.REPLICA_SETS or bool(obj["spec"].get("replicas", 1))


CHECKS: Final[Mapping[ResourceKind, tuple[_Check, ...]]] = {
    kinds.NODES: (budgets.check_drain,),
    kinds.DEPLOYMENTS: (_check_restarts, _check_pod),
    kinds.STATEFUL_SETS: (_check_restarts, _check_pod, references.check_stateful_set),
    kinds.DAEMON_SETS: (_check_restarts, _check_pod),
    kinds.CRON_JOBS: (_check_pod,),
    kinds.REPLICA_SETS: (_check_restarts, _check_pod),
    kinds.JOBS: (_check_pod,),
    kinds.PODS: (_check_restarts, _check_pod),
    kinds.SERVICES: (references.check_service, policies.check_ports_of_service),
    kinds.INGRESSES: (references.check_ingress,),
    kinds.PERSISTENT_VOLUME_CLAIMS: (references.check_claim,),
    kinds.HORIZONTAL_POD_AUTOSCALERS: (references.check_autoscaler,),
    kinds.POD_DISRUPTION_BUDGETS: (budgets.check_budget,),
    kinds.MUTATING_WEBHOOK_CONFIGURATIONS: (_check_webhooks,),
    kinds.VALIDATING_WEBHOOK_CONFIGURATIONS: (_check_webhooks,),
    kinds.NETWORK_POLICIES: (policies.check_network_policy,),
    kinds.SERVICE_ACCOUNTS: (accounts.check_service_account,),
    kinds.ROLES: (roles.check_role,),
    kinds.CLUSTER_ROLES: (roles.check_role,),
    kinds.ROLE_BINDINGS: (accounts.check_binding,),
    kinds.CLUSTER_ROLE_BINDINGS: (accounts.check_binding,),
}
CHECKED_KINDS: Final[tuple[ResourceKind, ...]] = (
    *CHECKS,
    kinds.DEVICE_CLASSES,
    kinds.ENDPOINT_SLICES,
    kinds.INGRESS_CLASSES,
    kinds.LIMIT_RANGES,
    kinds.NAMESPACES,
    kinds.PRIORITY_CLASSES,
    kinds.RESOURCE_QUOTAS,
    kinds.RUNTIME_CLASSES,
)
"""What the checks read besides the kinds of the rules."""


def find_mistakes(view: UserScopedLister, kind: ResourceKind, obj: Object) -> list[Finding]:
    """Return the mistakes of an object, and then the suspicions."""
    if is_terminating(obj):
        return []
    subject = DiagnosedObjectRef.from_object(kind, obj)
    found = _collect(view, (check(view, subject, obj) for check in CHECKS.get(kind, ())))
    return sorted(found, key=lambda finding: finding.is_suspicion)


def with_likely_cause(view: UserScopedLister, finding: Finding) -> Finding:
    """Extend a chain that ends in a failing pod with what acts on that pod from outside."""
    if finding.cause is not None:
        return replace(finding, cause=with_likely_cause(view, finding.cause))
    subject, checks = finding.subject, _SUSPECTS.get(finding.reason, ())
    pod: Any = (
        view.get(*subject) if subject.kind is kinds.PODS and view.may_read(*subject) else None
    )
    found = _collect(view, (check(view, Template(subject, pod)) for check in checks if pod))
    if not found or (cause := found[0].cause) is None:
        return finding
    cause = replace(cause, message=f"{cause.message} (a likely cause)")
    return replace(finding, cause=_with_further_step(cause, finding.next_step))


def _with_further_step(finding: Finding, step: str) -> Finding:
    if finding.cause is not None:
        return replace(finding, cause=_with_further_step(finding.cause, step))
    return replace(finding, next_step=f"{finding.next_step}. If that does not help, {step}")


def _collect(view: UserScopedLister, checks: Iterable[Iterator[Finding]]) -> list[Finding]:
    found: list[Finding] = []
    for findings in checks:
        try:
            found.extend(islice(findings, _FINDINGS_MAX))
        except ReadForbidden as error:
            view.not_checked[str(error)] = None
        except Invalid, KeyError, TypeError, ValueError:  # It must not hide what the rules find.
            _log.exception("an object cannot be checked")
            view.not_checked["what depends on a malformed object"] = None
    return found
