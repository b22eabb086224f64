"""`POST /decube/v1/retirements/NAME`: removes a machine from the cluster, and locks it out.

The order matters. Backups and images are copied while the machine still responds. Join tokens end
next, or the machine could join again with one. Then its credentials end, so that it cannot register
again. Deleting its pods ends their tokens, and deleting its Node takes it out of the pod network.
Its server goes last, because that begins with a backup.
A repeated request completes an interrupted one. `?dryRun=All` runs only the checks.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Protocol

import structlog
from msgspec.structs import replace

from decube.apiserver.http.machines import DryRun, validate_node_name
from decube.kit.errors import Conflict
from decube.kube.errors import StatusError
from decube.kube.kinds import NODES, PODS
from decube.kube.metadata import name_of, namespace_of, uid_of
from decube.kube.nodes import is_node_ready
from decube.model.joining import RETIREMENTS_ROUTE, Retirement, RetirementRequest
from decube.registry.options import DeleteOptions
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import (
    needs_cluster_admin,
)
from decube.serving.rest.routing import post

if TYPE_CHECKING:
    from decube.apiserver.identity.join_tokens import JoinTokenManager
    from decube.kube.api import Pod
    from decube.kube.kinds import ResourceKind
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.service import Registry

_log = structlog.get_logger("decube.kubernetes")


class MachineRemover(Protocol):
    """The part of a retirement outside of Kubernetes. All methods raise `DecubeError`."""

    async def generation(self, name: str) -> int:
        """Return the generation for the certificate of a machine that joins now."""
        ...

    async def inspect(self, name: str) -> Retirement:
        """Return a machine's roles and tokens. Raises `Conflict` if its server cannot be spared."""
        ...

    async def save_only_copies(self, name: str) -> None:
        """Copy a machine's backups and images to others. Raises `Conflict` if one would be lost."""
        ...

    async def lock_out(self, name: str) -> None:
        """End the tokens and certificates of a machine's users, and its executor's session."""
        ...

    async def remove_server(self, name: str) -> None:
        """Remove a machine from etcd and from the list of servers, if it is a server."""
        ...


class RetirementHandler:
    """Retires machines, for `decube nodes retire` and `decube join --replace`."""

    def __init__(
        self,
        tokens: JoinTokenManager,
        registry: Registry,
        listers: ObjectLister,
        remover: MachineRemover,
    ) -> None:
        self._tokens = tokens
        self._registry = registry
        self._listers = listers
        self._remover = remover

    @post(
        RETIREMENTS_ROUTE + "{name}",
        needs_cluster_admin("retire machines"),
        errors=(404, 409),
        seat="none",
        example={"allowsLoss": False},
    )
    async def retire_machine(
        self,
        caller: RouteCaller,
        name: Annotated[str, Path(example="worker-9")],
        body: RetirementRequest | None,
        *,
        dry_run: DryRun = False,
    ) -> Retirement:
        """Remove a machine from the cluster, and lock it out."""
        validate_node_name(name)
        options, found = body or RetirementRequest(), await self.inspect(name)
        if dry_run:
            return found
        if not (found.is_known or options.allows_unknown):
            raise StatusError("NotFound", f'no machine is called "{name}"')
        if not options.allows_loss:
            await self.save_only_copies(name)
        await self.retire(name, caller.user.name)
        return found

    async def inspect(self, name: str) -> Retirement:
        """Return what retiring a machine removes. Raises `StatusError` if it cannot be retired."""
        try:
            found = await self._remover.inspect(name)
        except Conflict as error:
            raise _conflict(error) from error
        node = await self._listers.get_from_store(NODES, "", name)
        return replace(
            found,
            is_node=node is not None,
            is_ready=node is not None and is_node_ready(node),
            pods=len(await self._pods_on(name)),
            join_tokens=tuple(await self._tokens.ids_admitting(name)),
        )

    async def save_only_copies(self, name: str) -> None:
        """Copy a machine's backups and images to others. Raises `StatusError` if that fails."""
        try:
            await self._remover.save_only_copies(name)
        except Conflict as error:
            raise _conflict(error) from error

    async def retire(
        self, name: str, by: str, *, kept_token: str = "", keeps_node: bool = False
    ) -> None:
        """Retire a machine that `inspect` has accepted. Raises `StatusError` and `DecubeError`.

        A replacement keeps the id of its own join token, and with the same name also the Node.
        """
        for token_id in await self._tokens.ids_admitting(name):
            if token_id != kept_token:
                await self._tokens.revoke(token_id)
        await self._remover.lock_out(name)
        _log.warning("a machine is locked out", name=name, by=by)
        if not keeps_node:
            await self._delete(NODES, "", name, {})
        for pod in await self._pods_on(name):
            await self._delete(PODS, namespace_of(pod), name_of(pod), {"uid": uid_of(pod)})
        try:
            await self._remover.remove_server(name)
        except Conflict as error:
            raise _conflict(error) from error

    async def _pods_on(self, node: str) -> list[Pod]:
        pods = await self._listers.list_objects(PODS)
        return [pod for pod in pods if pod["spec"].get("nodeName") == node]

    async def _delete(
        self, kind: ResourceKind, namespace: str, name: str, preconditions: dict[str, str]
    ) -> None:
        options = DeleteOptions(grace_period_seconds=0, preconditions=preconditions)
        try:
            await self._registry.delete(kind, namespace, name, options)
        except StatusError as error:
            if error.reason not in ("NotFound", "Conflict"):  # It is gone, or was replaced.
                raise


def _conflict(error: Conflict) -> StatusError:
    hint = error.details.get("hint")
    return StatusError("Conflict", f"{error.message}: {hint}" if hint else error.message)
