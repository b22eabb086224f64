"""What `decube install` and `decube join` print at the end: how to use the installation."""

import shlex
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from decube.client.routes import ALERT_RECEIVERS, BACKUP_LOCATION
from decube.installation.credentials import create_invitation
from decube.installation.layout import UNITS, Layout
from decube.installation.local_server import LocalServer
from decube.installation.plan import Plan
from decube.installation.release_keys import read_release_keys
from decube.installation.server_list import read_server_state
from decube.installation.services import is_server_waiting
from decube.kit.errors import DecubeError
from decube.kit.net.addresses import Address
from decube.snapshots.current_url import read_location_url

_TOKEN_TTL_S: Final = 3600
_ROLE_NOUNS: Final = {"server": "a server", "node": "a node", "executor": "an executor"}


def summarize(layout: Layout, plan: Plan) -> dict[str, Any]:
    """Return the addresses of an installed server. The first one also creates join tokens."""
    state = read_server_state(layout.server_data) if plan.server else None
    if plan.server is None or state is None:
        return {}
    summary: dict[str, Any] = {"servers": [server.name for server in state.server_list.servers]}
    if is_server_waiting(layout):
        return summary | {"is_waiting": True}
    settings, host = plan.server.settings, plan.installation.host
    summary["page"] = f"https://{_advertised(settings.api.rest.address, host)}"
    summary["backend"] = settings.store.backend
    summary["kubeconfig"] = str(layout.admin_kubeconfig)
    summary["snapshot_location"] = read_location_url(settings, layout.server_data)
    summary["has_default_backups"] = settings.orchestrator.default_backups != "never"
    if not plan.installation.joined:
        summary |= _read_precautions(layout)
        address = _advertised(settings.orchestrator.address, host)
        invitation = create_invitation(layout, str(address), _TOKEN_TTL_S)
        for_nodes = create_invitation(layout, str(address), _TOKEN_TTL_S, role="node")
        server = shlex.quote(str(address))  # Shells expand the brackets of an IPv6 address.
        trust = "".join(
            f" --trust-key {key.text}" for key in read_release_keys(layout.trusted_keys)
        )
        summary["join"] = {
            "server_command": f"decube join {server} --token {invitation.token} --as server{trust}",
            "node_command": f"decube join {server} --token {for_nodes.token}{trust}",
            "address": invitation.address,
            "token": invitation.token,
            "expires": invitation.expires,
            "is_loopback": address.is_loopback,
        }
    return summary


def _read_precautions(layout: Layout) -> dict[str, bool]:
    """Return what the user has done already, as before a restore or a repeated command."""
    client = LocalServer(layout.server_data).client()
    precautions = {"has_receivers": False, "is_secret_saved": False}
    with suppress(DecubeError):  # The advice is then printed.
        precautions["has_receivers"] = bool(client.call("GET", ALERT_RECEIVERS)["receivers"])
        precautions["is_secret_saved"] = client.call("GET", BACKUP_LOCATION)["is_secret_saved"]
    return precautions


def format_summary(result: Mapping[str, Any]) -> str:
    """Return the result of a command as a banner."""
    *others, last = (_ROLE_NOUNS[role] for role in result["roles"])
    roles = f"{', '.join(others)} and {last}" if others else last
    units = " ".join(f"-u {UNITS[role].removesuffix('.service')}" for role in result["roles"])
    lines = ["", f"DeCube runs on {result['name']} ({result['host']}) as {roles}.", ""]
    if "page" in result:
        lines += [
            f"  Web page  {result['page']}  (`decube login --web` prints a code to sign in)",
            '  kubectl   eval "$(decube kubeconfig)"',
            "  Health    decube status",
        ]
    lines.append(f"  Logs      journalctl {units}")
    if result.get("is_waiting"):
        lines += ["", "This server waits until one more has joined with --as server."]
        lines.append("Its node and its executor already work.")
    elif len(servers := result.get("servers", ())) > 1:
        lines += ["", f"The cluster has {len(servers)} servers: {', '.join(servers)}."]
    if "join" in result:
        lines += _format_invitation(result["join"], result.get("backend", "auto"))
        lines += _format_precautions(result)
    return "\n".join(lines)


def _format_precautions(result: Mapping[str, Any]) -> list[str]:
    lines = [""]
    if not result["is_secret_saved"]:
        lines += [
            "Save the cluster secret on another machine. A snapshot cannot be restored without it:",
            "  decube cluster-secret save cluster-secret.key",
            "",
        ]
    if result.get("has_default_backups"):
        lines.append("Volumes and images are backed up daily (`decube backups schedule -A`).")
    if not result["snapshot_location"] and len(result["servers"]) == 1:
        lines += [
            "Backups and snapshots have no copy off this machine without another one, or a bucket:",
            "  decube backups location set s3://BUCKET/PREFIX",
        ]
    if not result["has_receivers"]:
        lines += [
            "Alerts reach nobody until they have a receiver:",
            "  decube alerts receivers add ops --slack URL",
        ]
    return lines


def _format_invitation(join: Mapping[str, Any], backend: str) -> list[str]:
    machines = "another one" if backend == "postgres" else "two machines"
    lines = [
        "",
        f"To add a node, run this on it as root, before {join['expires']}:",
        f"  {join['node_command']}",
        f"For high availability, run this on {machines}. Its token admits all roles, so keep it",
        "as secret as root's password:",
        f"  {join['server_command']}",
        "After unpacking the archive there, `decube` is ./decube-*/bin/decube.",
        "`decube nodes token create --as ROLE` prints new commands, also for executors.",
    ]
    if join["is_loopback"]:
        lines.append(
            f"Warning: other machines cannot reach {join['address']}. Repeat `decube install` with"
            " --host ADDRESS."
        )
    return lines


def _advertised(listener: Address, host: str) -> Address:
    return Address(host, listener.port) if listener.is_any else listener
