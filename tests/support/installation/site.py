"""A stateless web service on machines of a `Lab`, and a visitor who asks them all for its page."""

from __future__ import annotations

import http.client
import json
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, Final

from tests.support.installation.cluster import IMAGE, wait_for

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.support.installation.machines import Lab, Machine

HOST: Final = "site.internal"
PORT: Final = 8000
SERVE: Final = f"mkdir /www; hostname > /www/index.html; exec httpd -f -p {PORT} -h /www"
COMPOSE: Final = f"""
name: site
services:
  web:
    image: {IMAGE}
    command: [sh, -c, "{SERVE}"]
    init: true
    ports: ["{PORT}:{PORT}"]
"""
_REQUEST_S_MAX: Final = 0.5
_PAUSE_S: Final = 0.05


def fetch_page(lab: Lab, node: Machine, port: int = PORT) -> str:
    """Return the page from a node's port, or "" unless it comes at once."""
    with suppress(OSError, http.client.HTTPException):
        with lab.switch.entered():
            opened = socket.create_connection((node.address, port), _REQUEST_S_MAX)
        with closing(http.client.HTTPConnection(HOST)) as connection:
            connection.sock = opened
            connection.request("GET", "/")
            with connection.getresponse() as response:
                return response.read().decode() if response.status == 200 else ""
    return ""


def time_power_cut(lab: Lab, victim: Machine, port: int = PORT, limit_s: float = 120) -> float:
    """Cut a machine's power, and return the seconds until any other one serves the page."""
    others = [machine for machine in lab.machines if machine.is_on and machine is not victim]
    is_served = threading.Event()

    def visit(node: Machine) -> float:
        while not is_served.wait(_PAUSE_S) and time.monotonic() < began_s + limit_s:
            if fetch_page(lab, node, port):
                is_served.set()
                return time.monotonic() - began_s
        return limit_s

    victim.network.unplug()
    began_s = time.monotonic()
    with ThreadPoolExecutor(len(others)) as pool:
        times_s = pool.map(visit, others)
        victim.die()
        took_s = min(times_s)
    assert took_s < limit_s, "the page has not returned"
    return took_s


def list_pods(server: Machine, options: str) -> list[dict[str, Any]]:
    """Return the pods that `decube get pods` lists with these options."""
    return list(json.loads(wait_for(server, f"decube get pods {options} -o json"))["items"])


def set_schedulable(server: Machine, nodes: Sequence[Machine], *, is_schedulable: bool) -> None:
    """Cordon or uncordon nodes, with the kubectl on the lab's media."""
    verb, names = "uncordon" if is_schedulable else "cordon", " ".join(n.name for n in nodes)
    wait_for(server, f'eval "$(decube kubeconfig)"; /media/kubectl {verb} {names}')
