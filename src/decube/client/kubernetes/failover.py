"""The kubeconfig for a cluster with several servers.

kubectl knows one address for a cluster. So the default context points at a port on loopback, and
its credential plugin, which kubectl runs before it connects, starts `relay` there. The plugin gets
everything from one variable in the kubeconfig, so the file can be copied and merged. DeCube's own
commands read that variable too, and need no relay. For machines without DeCube there is also a
plain context for each server.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

from decube.client.kubernetes.kubeconfig_file import encode_kubeconfig, encode_pem_data

if TYPE_CHECKING:
    from collections.abc import Mapping

PLUGIN_COMMAND: Final = "__kubeconfig-credential"
VARIABLE: Final = "DECUBE_KUBECONFIG_RELAY"
EXEC_VERSION: Final = "client.authentication.k8s.io/v1"


class RelayConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The port of a relay, its servers as `host:port`, their CA, and the user's credentials."""

    port: Annotated[int, msgspec.Meta(ge=1, le=65535)]
    servers: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    ca: str
    token: str = ""
    certificate: str = ""
    key: str = ""

    def __repr__(self) -> str:
        return f"RelayConfig({self.port}, {self.servers})"

    @property
    def cluster_id(self) -> bytes:
        """A hash of the servers and their CA. Kubeconfigs with the same one can share a relay."""
        identity = msgspec.json.encode((sorted(self.servers), self.ca))
        return hashlib.sha256(identity).hexdigest().encode()

    @property
    def user_fields(self) -> dict[str, str]:
        """The credentials as the fields of a kubeconfig's user."""
        if self.token:
            return {"token": self.token}
        return {
            "client-certificate-data": encode_pem_data(self.certificate.encode()),
            "client-key-data": encode_pem_data(self.key.encode()),
        }


def failover_kubeconfig(
    relay: RelayConfig, servers: Mapping[str, str], *, user: str, program: str
) -> bytes:
    """Return a kubeconfig that uses the relay. `servers` has the address of each by its name."""
    plugin = {
        "apiVersion": EXEC_VERSION,
        "command": program,
        "args": [PLUGIN_COMMAND],
        "env": [{"name": VARIABLE, "value": msgspec.json.encode(relay).decode()}],
        "interactiveMode": "Never",
        "installHint": "Install DeCube there, or use a context of one server: "
        "`kubectl config get-contexts` lists them.",
    }
    clusters = _clusters(f"127.0.0.1:{relay.port}", servers, relay.ca)
    users = {user: relay.user_fields, f"{user}-failover": {"exec": plugin}}
    contexts = {**dict.fromkeys(clusters, user), "decube": f"{user}-failover"}
    return encode_kubeconfig(clusters, users, contexts)


def virtual_address_kubeconfig(
    address: str, access: RelayConfig, servers: Mapping[str, str], *, user: str
) -> bytes:
    """Return a kubeconfig for the address that the servers share, which needs no relay."""
    clusters = _clusters(address, servers, access.ca)
    return encode_kubeconfig(clusters, {user: access.user_fields}, dict.fromkeys(clusters, user))


def _clusters(default: str, servers: Mapping[str, str], ca: str) -> dict[str, dict[str, str]]:
    addresses = {"decube": default}
    addresses |= {f"decube-{name}": address for name, address in sorted(servers.items())}
    ca_data = encode_pem_data(ca.encode())
    return {
        name: {"server": f"https://{address}", "certificate-authority-data": ca_data}
        for name, address in addresses.items()
    }


def find_relay_config(user: Mapping[str, Any]) -> RelayConfig | None:
    """Return the relay of a kubeconfig's user, if it has DeCube's plugin. Raises `ValueError`."""
    for variable in (user.get("exec") or {}).get("env") or ():
        if variable.get("name") == VARIABLE:
            return msgspec.json.decode(variable.get("value", ""), type=RelayConfig)
    return None
