"""Sends the commands that free a full store to the REST API, if the user has logged in.

The etcd port knows no logins: it may require certificates, or listen only on the server's machine.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Denied, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.cli.kv.target import EtcdTarget
    from decube.client.rest import RestClient


def run_with_login_or_port[Result](
    target: EtcdTarget, with_login: Callable[[RestClient], Result], with_port: Callable[[], Result]
) -> Result:
    """Use the login if there is one, and the etcd port for what that may not or cannot do."""
    client = target.client_with_login()
    if client is None:
        return with_port()
    try:
        return with_login(client)
    except Denied as denial:  # roles do not apply to the port
        try:
            return with_port()
        except Unavailable:
            raise denial from None
