"""Asks on a terminal before a command makes somebody root on the nodes. Scripts are not asked."""

from contextlib import suppress
from urllib.parse import quote

from decube.cli.terminal.confirmation import confirm, is_interactive
from decube.cli.terminal.table import escape_controls
from decube.client.rest import RestClient
from decube.client.routes import ACCESS
from decube.kit.errors import Denied, Invalid, NotFound, Unimplemented


def grants_route(namespace: str) -> str:
    """Return the route of the grants in a namespace, or with "" in all."""
    scope = f"/namespaces/{quote(namespace, safe='')}" if namespace else ""
    return f"{ACCESS}{scope}/grants"


def confirm_grant(client: RestClient, role: str, namespace: str, subject: str) -> bool:
    """Return whether the user was asked, and has agreed. Raises `Invalid` if they do not."""
    if not is_interactive():
        return False
    way = ""
    # The grant itself reports mistakes, and warns if an earlier server lacks this route.
    with suppress(Denied, Invalid, NotFound, Unimplemented):
        preview = client.call("GET", f"{grants_route(namespace)}/preview", query={"role": role})
        way = preview["root_on_nodes"]
    if way:
        action = f"give {subject} the role {role}, which amounts to root on the nodes: {way}"
        confirm(escape_controls(action), yes=False)
    return bool(way)
