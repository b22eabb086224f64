"""Checks role bindings, and the permissions and denied requests of service accounts."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.mistakes.roles import find_rule_meant_for
from decube.apiserver.diagnosis.mistakes.templates import (
    check_registry_logins,
    find_missing,
    mistake,
)
from decube.kube import kinds
from decube.kube.metadata import name_of, namespace_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.denied_request import DeniedRequest
    from decube.apiserver.diagnosis.mistakes.templates import Template
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

    _Binding = tuple[DiagnosedObjectRef, Any]


def check_binding(
    view: UserScopedLister, subject: DiagnosedObjectRef, binding: api.RoleBinding
) -> Iterator[Finding]:
    """Yield a finding if a binding's role is missing, and one for each missing service account."""
    if finding := _find_missing_role(view, subject, binding):
        yield finding
    if subject.name.startswith(("system:", "decube:")):
        return  # Built-in bindings name the accounts of components that may not be installed.
    for account in _accounts_of(binding):
        if cause := find_missing(view, *account):
            message = f"names an unknown account in the namespace {account.namespace}"
            # Charts name the accounts of Kubernetes' controllers, which DeCube's do not need.
            is_suspicion = account.namespace == "kube-system"
            yield replace(mistake(subject, message, cause), is_suspicion=is_suspicion)


def check_service_account(
    view: UserScopedLister, subject: DiagnosedObjectRef, account: api.ServiceAccount
) -> Iterator[Finding]:
    """Yield an account's recently denied request, its broken bindings and its pull secrets."""
    yield from _check_permissions(view, subject, "")
    yield from check_registry_logins(view, subject, account.get("imagePullSecrets") or ())


def check_account_of_pod(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield the suspicions that a pod lacks permissions. It may not need them."""
    name = template.pod["spec"].get("serviceAccountName") or "default"
    account = DiagnosedObjectRef(kinds.SERVICE_ACCOUNTS, template.namespace, name)
    pod_prefix = template.pod["metadata"].get("generateName") or template.subject.name
    for cause in _check_permissions(view, account, pod_prefix):
        yield replace(mistake(template.subject, "may lack permissions", cause), is_suspicion=True)


def _check_permissions(
    view: UserScopedLister, account: DiagnosedObjectRef, pod_prefix: str
) -> Iterator[Finding]:
    denied = _last_denied_request(view, account, pod_prefix)
    scopes = dict.fromkeys((account.namespace, denied.namespace if denied else "", ""))
    broken = [finding for scope in scopes for finding in _broken_bindings(view, account, scope)]
    if denied:
        scope = f" -n {denied.namespace}" if denied.namespace else ""
        user = f"system:serviceaccount:{account.namespace}:{account.name}"
        step = f"bind a role that allows it; see `kubectl auth can-i --list --as {user}{scope}`"
        wrong_rule = next(_rules_meant_for(view, account, denied), None)
        yield Finding(
            account,
            "RequestDenied",
            f"was denied a request: it {denied}",
            step,
            "warning",
            cause=wrong_rule or (broken.pop(0) if broken else None),
        )
    for cause in broken:
        finding = mistake(account, "has a binding without effect", cause)
        yield replace(finding, is_suspicion=cause.is_suspicion)


def _rules_meant_for(
    view: UserScopedLister, account: DiagnosedObjectRef, denied: DeniedRequest
) -> Iterator[Finding]:
    """Yield the mistakes in an account's roles without which they would allow a request."""
    for scope in dict.fromkeys((denied.namespace, "")):
        for _, binding in view.memoize(_bindings_by_account_name, scope).get(account.name, ()):
            if account in _accounts_of(binding) and (
                finding := find_rule_meant_for(view, _role_of(binding), denied)
            ):
                yield finding


def _role_of(binding: api.RoleBinding) -> DiagnosedObjectRef:
    role = binding["roleRef"]
    if role["kind"] == kinds.ROLES.kind:
        return DiagnosedObjectRef(kinds.ROLES, namespace_of(binding), role["name"])
    return DiagnosedObjectRef(kinds.CLUSTER_ROLES, "", role["name"])


def _last_denied_request(
    view: UserScopedLister, account: DiagnosedObjectRef, pod_prefix: str
) -> DeniedRequest | None:
    """Workloads share accounts, so the request of another workload's pod does not count."""
    if not view.can_check(*account) or not view.can_check(kinds.EVENTS, account.namespace):
        return None
    stored = view.get(*account)
    requests = view.denied_requests(uid_of(stored)) if stored else ()
    return next(
        (item for item in requests if not item.pod or item.pod.startswith(pod_prefix)), None
    )


def _broken_bindings(
    view: UserScopedLister, account: DiagnosedObjectRef, scope: str
) -> Iterator[Finding]:
    """Yield the bindings that lack their role, and as suspicions those meant for the account."""
    by_name = view.memoize(_bindings_by_account_name, scope)
    is_bound = any(account in _accounts_of(item) for _, item in by_name.get(account.name, ()))
    for subject, binding in by_name.get(account.name, ()):
        namesakes = [other for other in _accounts_of(binding) if other.name == account.name]
        if account in namesakes:
            if finding := _find_missing_role(view, subject, binding):
                yield finding
        elif is_bound or account.name == "default":
            continue
        elif cause := find_missing(view, *namesakes[0]):
            message = f"names the account in the namespace {namesakes[0].namespace}"
            step = f"set the namespace of its subject to {account.namespace}"
            message += ", which has none"
            yield Finding(subject, cause.reason, message, step, "warning", is_suspicion=True)
    if scope != account.namespace or account.name in by_name or account.name == "default":
        return
    # An account without any binding was probably meant by one that names a missing account.
    for subject, cause in view.memoize(_bindings_of_missing_accounts, scope)[:1]:
        finding = mistake(subject, f"names the account {cause.subject.name}", cause)
        yield replace(finding, is_suspicion=True)


def _bindings_by_account_name(view: UserScopedLister, scope: str) -> dict[str, list[_Binding]]:
    kind = kinds.ROLE_BINDINGS if scope else kinds.CLUSTER_ROLE_BINDINGS
    by_name = defaultdict(list)
    bindings: list[Any] = view.list_if_allowed(kind, scope)
    for binding in bindings:
        for name in {account.name for account in _accounts_of(binding)}:
            by_name[name].append((DiagnosedObjectRef(kind, scope, name_of(binding)), binding))
    return by_name


def _bindings_of_missing_accounts(
    view: UserScopedLister, namespace: str
) -> list[tuple[DiagnosedObjectRef, Finding]]:
    return [
        (DiagnosedObjectRef.from_object(kinds.ROLE_BINDINGS, binding), cause)
        for binding in view.list_if_allowed(kinds.ROLE_BINDINGS, namespace)
        if not name_of(binding).startswith(("system:", "decube:"))
        for account in _accounts_of(binding)
        if account.namespace == namespace and (cause := find_missing(view, *account))
    ]


def _accounts_of(binding: api.RoleBinding) -> Iterator[DiagnosedObjectRef]:
    for subject in binding.get("subjects") or ():
        if subject["kind"] == kinds.SERVICE_ACCOUNTS.kind:
            namespace = subject.get("namespace") or namespace_of(binding)
            yield DiagnosedObjectRef(kinds.SERVICE_ACCOUNTS, namespace, subject["name"])


def _find_missing_role(
    view: UserScopedLister, subject: DiagnosedObjectRef, binding: api.RoleBinding
) -> Finding | None:
    cause = find_missing(view, *_role_of(binding))
    if cause is None:
        return None
    if cause.reason.endswith("NotFound"):
        cause = replace(cause, next_step="create it, or create the binding again with another role")
    return mistake(subject, "grants nothing", cause)
