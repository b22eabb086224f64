"""Gets a machine the credentials of its roles, in exchange for a join token.

The first server joins itself in the same way, with a token that it creates as an administrator. A
join token is never stored.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from decube.agent.bootstrap import join_cluster
from decube.client.join import (
    fetch_trusted_cas,
    parse_server_address,
    pinned_fingerprint,
    request_join,
)
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config, read_cluster
from decube.client.servers import split_cas
from decube.installation.server_list import prepare_joining_server, read_server_state
from decube.installation.services import check_executor_access, read_own_node
from decube.installation.steps import write_file
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Denied, Exhausted, Unauthenticated, Unavailable
from decube.kit.presence import path_exists
from decube.model.joining import JoinRequest

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.installation.layout import Installation, Layout
    from decube.model.joining import JoinResponse, Role

_TOKENS_PATH: Final = "/decube/v1/node-tokens"


@dataclass(frozen=True)
class Invitation:
    """A join token, with the address of a server's Kubernetes API."""

    address: str
    token: str = field(repr=False)
    expires: str = ""
    replaces: str = ""
    """The name of the dead server whose place the machine takes."""


def create_invitation(
    layout: Layout, address: str, ttl_s: int, name: str = "", role: Role = "server"
) -> Invitation:
    """Create a join token, on a server's machine. Raises `DecubeError`."""

    async def create() -> Invitation:
        api = KubernetesClient(load_client_config(layout.admin_kubeconfig))
        try:
            body = {"node": name, "ttlSeconds": ttl_s, "role": role}
            created = await api.call("POST", _TOKENS_PATH, body)
        finally:
            api.close()
        return Invitation(address, created["token"], created["expires"])

    return asyncio.run(create())


@dataclass(frozen=True)
class Credentials:
    """The credentials of one role of a machine. A server's include those of the other two."""

    layout: Layout
    installation: Installation
    role: Role

    def known_clusters(self) -> set[str]:
        """Return the fingerprints of the CAs that the machine's roles trust. Raises `Invalid`."""
        files = [self.layout.agent_kubeconfig]
        files += [self.layout.admin_kubeconfig] if "server" in self.installation.roles else []
        certificates = [read_cluster(file)[1] for file in files if path_exists(file)]
        if path_exists(self.layout.executor_ca):
            certificates.append(self.layout.executor_ca.read_bytes())
        return {key for pem in certificates for key in split_cas(pem) or ("",)}

    def are_of_cluster(self, invitation: Invitation) -> bool:
        """Return whether the machine knows only CAs that the token's cluster has or had."""
        unknown = self.known_clusters() - {pinned_fingerprint(invitation.token)}
        if not unknown:
            return True
        address = parse_server_address(invitation.address)
        cas = asyncio.run(fetch_trusted_cas(address, invitation.token))
        return cas is not None and unknown <= set(cas.fingerprints)

    def trust_ca_of(self, invitation: Invitation) -> bool:
        """Return whether they have the token's CA, which they lack after a missed rotation.

        A server that they do not trust cannot reject them, so `are_complete` does not notice that.
        """
        bundles = []
        if self.role != "executor" and path_exists(self.layout.agent_kubeconfig):
            bundles.append(read_cluster(self.layout.agent_kubeconfig)[1])
        if self.role != "node" and path_exists(self.layout.executor_ca):
            bundles.append(self.layout.executor_ca.read_bytes())
        return all(pinned_fingerprint(invitation.token) in split_cas(pem) for pem in bundles)

    def are_complete(self) -> bool:
        """Return whether the machine has all of them, and no server rejects one."""
        return (
            (self.role != "server" or read_server_state(self.layout.server_data) is not None)
            and (self.role == "executor" or self._is_node())
            and (self.role == "node" or self._is_executor())
        )

    def preview(self, invitation: Invitation, on_wait: Callable[[str], None]) -> JoinResponse:
        """Let the cluster check a join, without changing anything. Raises `DecubeError`."""
        address, token = invitation.address, invitation.token
        try:
            return asyncio.run(
                request_join(
                    address, token, self._request(invitation), dry_run=True, on_wait=on_wait
                )
            )
        except Unavailable as error:
            hint = "check the address and the firewall; `decube health` there checks the server"
            raise Unavailable(error.message, hint=hint) from error

    def obtain(self, invitation: Invitation, on_wait: Callable[[str], None]) -> None:
        """Join the cluster, and write the credentials. Raises `DecubeError` and `OSError`."""
        layout, request = self.layout, self._request(invitation)
        response = asyncio.run(
            request_join(invitation.address, invitation.token, request, on_wait=on_wait)
        )
        if self.role != "node":
            write_file(layout.executor_ca, response.ca.encode())
            write_file(layout.executor_token, f"{response.executor_token}\n".encode(), 0o600)
        if self.role == "server":
            prepare_joining_server(layout.server_data, request, response)
        if self.role != "executor":
            # An expired certificate proves which node this is. A revoked one is only in the way.
            self._request_node_certificate(invitation)
            if not self._is_node():
                layout.agent_kubeconfig.unlink()
                self._request_node_certificate(invitation)

    def _request(self, invitation: Invitation) -> JoinRequest:
        file = self.layout.executor_token
        return JoinRequest(
            role=self.role,
            name=self.installation.name,
            host=self.installation.host,
            executor_token=file.read_text().strip() if path_exists(file) else "",
            is_node=path_exists(self.layout.agent_kubeconfig),
            replaces=invitation.replaces,
        )

    def _request_node_certificate(self, invitation: Invitation) -> None:
        name, file, now = self.installation.name, self.layout.agent_kubeconfig, SystemClock().now()
        asyncio.run(join_cluster(invitation.address, invitation.token, name, file, now))

    def _is_node(self) -> bool:
        return path_exists(self.layout.agent_kubeconfig) and not _is_rejected(
            lambda: asyncio.run(read_own_node(self.layout, self.installation.name))
        )

    def _is_executor(self) -> bool:
        return path_exists(self.layout.executor_token) and not _is_rejected(
            lambda: check_executor_access(self.layout, self.installation)
        )


def _is_rejected(request: Callable[[], object]) -> bool:
    """Return whether a server rejects a request's credential. One that is down rejects nothing."""
    try:
        request()
    except DecubeError as error:
        # An executor that retries with its revoked token causes the limit on failures.
        is_limited = isinstance(error, Exhausted) and error.details.get("reason") == "credentials"
        return is_limited or isinstance(error, Unauthenticated | Denied)
    return False
