"""Implements the CEL variable `authorizer` of admission policies and webhooks, using RBAC."""

from __future__ import annotations

import asyncio
import threading
from typing import TYPE_CHECKING, Final, cast

from decube.access.permissions import Attributes, Permission, Verb
from decube.access.users import User, service_account_groups, service_account_user_name
from decube.kit.errors import Denied, Unauthenticated
from decube.kube.cel.kubernetes.authorizer import (
    AuthorizationCheckAttributes,
    Authorizer,
    ResourceCheckBuilder,
)

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.registry.admission.attributes import AdmissionAttributes

_LOOP_TIMEOUT_S: Final = 30.0


def cel_authorizer_variables(attributes: AdmissionAttributes, guard: Guard) -> dict[str, object]:
    """Return the CEL `authorizer` variables for a request. Call this on the event loop."""
    loop, loop_thread = asyncio.get_running_loop(), threading.get_ident()
    user = attributes.options.user

    async def authorize_on_event_loop(question: AuthorizationCheckAttributes) -> bool:
        return _is_authorized_by_rbac(guard, user, question)

    def is_allowed(question: AuthorizationCheckAttributes) -> bool:
        if threading.get_ident() == loop_thread:
            return _is_authorized_by_rbac(guard, user, question)
        # A long evaluation runs in a thread, but the roles belong to the loop.
        return asyncio.run_coroutine_threadsafe(authorize_on_event_loop(question), loop).result(
            _LOOP_TIMEOUT_S
        )

    request = AuthorizationCheckAttributes(
        group=attributes.kind.group,
        resource=attributes.kind.resource,
        subresource=attributes.options.subresource,
        namespace=attributes.namespace,
        name=attributes.name,
    )
    return {
        "authorizer": Authorizer(is_allowed, AuthorizationCheckAttributes()),
        "authorizer.requestResource": ResourceCheckBuilder(is_allowed, request),
    }


def _is_authorized_by_rbac(
    guard: Guard, user: User | None, question: AuthorizationCheckAttributes
) -> bool:
    """Return whether RBAC allows a CEL `authorizer` check. Built-in controllers (no user) pass."""
    if question.service_account is not None:
        namespace, name = question.service_account
        groups = service_account_groups(namespace)
        user = User(name=service_account_user_name(namespace, name), groups=groups, method="token")
    if user is None:
        return True
    resource = "/".join(filter(None, (question.resource, question.subresource)))
    permission = Permission(cast("Verb", question.verb), resource, question.group)
    try:
        guard.check(
            user, Attributes(permission, question.namespace, question.name, path=question.path)
        )
    except Denied, Unauthenticated:
        return False
    return True
