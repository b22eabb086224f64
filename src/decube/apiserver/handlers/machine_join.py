"""`POST /decube/v1/join/ROLE`: admits a machine that has a join token.

This module verifies the token and that the node name is free. The `MachineRegistrar` registers the
machine as a job executor or a control plane server. `?dryRun=All` runs only the checks.

A machine that replaces a dead one retires it first, which needs a token for servers.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated, Protocol

from msgspec.structs import replace

from decube.apiserver.http.machines import JOIN_BYTES_MAX, DryRun, validate_node_name
from decube.apiserver.http.request import ApiRequest
from decube.apiserver.identity.join_tokens import audit_user_of_join_token
from decube.kit.errors import AlreadyExists
from decube.kit.http.messages import bearer_token
from decube.kit.net.addresses import Address
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import NODES
from decube.kube.nodes import is_node_ready
from decube.model.joining import JOIN_ROUTE, JoinRequest, JoinResponse
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import (
    needs_own_credential,
)
from decube.serving.rest.routing import post

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.apiserver.handlers.retirement import MachineRemover, RetirementHandler
    from decube.apiserver.identity.join_tokens import JoinTokenManager
    from decube.model.joining import Role
    from decube.registry.cache.listers import ObjectLister


class MachineRegistrar(Protocol):
    """Registers a machine added by `decube join`, to run DeCube's jobs or the control plane."""

    @property
    def remover(self) -> MachineRemover:
        """What retires the machines that this has registered."""
        ...

    def is_server_running(self, name: str) -> bool:
        """Return whether a server with this name has renewed its lease."""
        ...

    async def has_joined(self, machine: JoinRequest) -> bool:
        """Return whether a machine has a valid token of the executor with its name."""
        ...

    async def reserve_labels(self, labels: Mapping[str, str]) -> None:
        """Keep executors from claiming labels that a join token grants. Raises `Invalid`."""
        ...

    async def register(
        self,
        machine: JoinRequest,
        *,
        token_user: str,
        token_role: Role,
        labels: Mapping[str, str],
        dry_run: bool,
    ) -> JoinResponse:
        """Register a joining machine, whose executor is granted `labels`.

        Raises `AlreadyExists` if the name is in use, and `Conflict` if a later retry may succeed.
        """
        ...


class MachineJoinHandler:
    """Serves the requests of `decube join`, which adds a machine to the cluster."""

    def __init__(
        self,
        tokens: JoinTokenManager,
        listers: ObjectLister,
        registrar: MachineRegistrar,
        retirements: RetirementHandler,
    ) -> None:
        self._retirements = retirements
        self._tokens = tokens
        self._listers = listers
        self._registrar = registrar

    @post(
        JOIN_ROUTE + "{role}",
        needs_own_credential("a join token"),
        errors=(409,),
        deferred_body=JoinRequest,
        body_bytes_max=JOIN_BYTES_MAX,
        example={"role": "node", "name": "worker-1", "host": "192.0.2.11"},
    )
    async def join_machine(
        self,
        caller: RouteCaller,
        request: ApiRequest,
        role: Annotated[str, Path("The same as in the body.", example="node")],
        *,
        dry_run: DryRun = False,
    ) -> JoinResponse:
        """Register a machine as a node, an executor or a server."""
        if not (token := bearer_token(caller.header(b"authorization"))):
            raise StatusError("Unauthorized", "the request needs a join token")
        machine = await caller.read_body(JoinRequest)
        # The audit log has the path, but not the body.
        if role != machine.role:
            raise bad_request(f"the role {machine.role} is not the one in the path")
        validate_node_name(machine.name)
        if machine.replaces:
            validate_node_name(machine.replaces)
        caller.set_subject(machine.name)
        token_role, labels = await self._tokens.verify_token(token, machine.name, machine.role)
        request.user = audit_user_of_join_token(token)
        replaced = machine.replaces
        machine = await self._validate_replacement(machine)
        # This only fails early. The route for certificates guards the node's name.
        if machine.role != "executor" and not machine.is_node and machine.replaces != machine.name:
            await self._reject_node_name_in_use(machine, token_role)
        user = request.user
        register = partial(
            self._registrar.register, token_user=user.name, token_role=token_role, labels=labels
        )
        lost = (
            (await self._retirements.inspect(replaced)).only_copies.names
            if machine.replaces
            else ()
        )
        try:
            if machine.replaces and not dry_run:
                await register(machine, dry_run=True)
                await self._retirements.retire(
                    replaced,
                    user.name,
                    kept_token=user.credential,
                    keeps_node=replaced == machine.name,  # with its labels and taints
                )
                machine = replace(machine, replaces="")
            response = await register(machine, dry_run=dry_run)
        except AlreadyExists as error:
            raise StatusError("AlreadyExists", error.message) from error
        return replace(response, replaced=replaced, lost=lost)

    async def _validate_replacement(self, machine: JoinRequest) -> JoinRequest:
        """Return the request, without `replaces` if that is done. Raises `StatusError`."""
        if not (name := machine.replaces):
            return machine
        if machine.role != "server":
            raise bad_request("only a server replaces another machine")
        if name == machine.name and await self._registrar.has_joined(machine):
            return replace(machine, replaces="")
        # The client waits after a conflict, until the cluster has noticed a recent death.
        node = await self._listers.get_from_store(NODES, "", name)
        is_ready = node is not None and is_node_ready(node)
        alive = f'"{name}" is still alive: `decube nodes retire {name}` removes a living one'
        if is_ready or self._registrar.is_server_running(name):
            raise StatusError("Conflict", alive)
        found = await self._retirements.inspect(name)
        # The session of a dead server's executor can last much longer than its other signs of life.
        if found.is_executor and not (found.is_server or found.is_node):
            raise StatusError("Conflict", alive)
        if not found.is_known:
            raise bad_request(f'no machine is called "{name}": see `decube cluster status`')
        is_gone = name != machine.name and not replace(found, was_retired=False).is_known
        return replace(machine, replaces="") if is_gone else machine

    async def _reject_node_name_in_use(self, machine: JoinRequest, token_role: Role) -> None:
        node = await self._listers.get_from_store(NODES, "", machine.name)
        if node is None:
            return
        addresses = {entry["address"] for entry in node.get("status", {}).get("addresses") or ()}
        # A Node has no address to compare a DNS name with.
        has_same_address = machine.host in addresses or not Address(machine.host, 0).is_ip
        if token_role != "server" or not has_same_address:  # noqa: S105 - a role
            raise StatusError(
                "AlreadyExists",
                f'node "{machine.name}" exists: delete it first, or give this machine another '
                "name; a replacement with the same address needs a token for servers",
            )
        if is_node_ready(node):
            message = f'node "{machine.name}" is still ready: only a dead one can be replaced'
            raise StatusError("Conflict", message)
