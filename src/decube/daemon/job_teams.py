"""What jobs need of the orchestrator and of access control for the namespaces of teams."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.executor_labels import withdraw_namespace
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.access.control import AccessControl
    from decube.store.protocol import Store


def parse_quantity(text: str) -> int:
    """Return the value of a quantity in a ResourceQuota. Raises `ValueError`."""
    from decube.kube import quantities  # noqa: PLC0415 - many servers have no quota

    return quantities.parse_quantity(text).value


def grant_withdrawal(access: AccessControl, store: Store) -> Callable[[str], Awaitable[None]]:
    """Return the function that takes a deleted namespace from the tokens of executors."""

    async def withdraw(namespace: str) -> None:
        if access.authenticator is None:  # the Kubernetes API keeps one, once it has started
            raise Unavailable("the tokens of executors are not loaded yet")
        await withdraw_namespace(access.authenticator.tokens, store, namespace)

    return withdraw
