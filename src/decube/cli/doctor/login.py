"""Finds the cluster that the other commands of this user call, for `decube doctor`."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from decube.cli.server_selection import open_client
from decube.client.destination import FailoverList
from decube.client.logins import find_login
from decube.client.rest import DEFAULT_ADDRESS
from decube.client.tls import ClientTls
from decube.kit.errors import DecubeError, Invalid
from decube.kit.text import expand_home

if TYPE_CHECKING:
    from decube.client.rest import RestClient
    from decube.doctor.target import Target


def with_login(target: Target, address: str, timeout_s: float) -> Target:
    """Add the server for which the user has a login or a token, if any. Raises `Invalid`."""
    address = address or os.environ.get("DECUBE_ADDRESS", "")
    login = find_login(address or None)
    if login is None and not address:
        return target
    cacert = os.environ.get("DECUBE_CACERT") if address else None
    tls = ClientTls(cacert=expand_home(Path(cacert)) if cacert else None)
    new_client = partial(open_client, address or DEFAULT_ADDRESS, timeout_s, tls)
    try:
        first = new_client()
    except Invalid:
        if login is None:
            raise
        return replace(target, server_urls=login.servers, login=new_client)  # the checks report it
    if login is None and not first.token:
        return target
    # Once for all checks, which then start with a server that works.
    with suppress(DecubeError):
        first.prepare_now()

    def connect() -> RestClient:
        client = new_client()
        client.prepare = None
        if first.failover is not None:
            client.failover = FailoverList(first.failover.all())
        return client

    is_remote = first.destination.socket is None
    return replace(target, server_urls=first.urls if is_remote else (), login=connect)
