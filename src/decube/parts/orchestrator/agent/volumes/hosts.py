"""The file `/etc/hosts` of a pod."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.agent.runtime.names import own_names

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

_OF_MACHINE: Final = Path("/etc/hosts")
_START: Final = """\
# managed by the agent of this node
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
"""


def hosts_file(pod: Object, domain: str = "cluster.local") -> str:
    """Return the names of this machine, of the pod, and what its spec adds."""
    spec, start = pod["spec"], _START
    entries = [(one["ip"], *one.get("hostnames", ())) for one in spec.get("hostAliases", ())]
    if not spec.get("hostNetwork"):
        addresses = pod.get("status", {}).get("podIPs", ())
        entries[:0] = [(one["ip"], *own_names(pod, domain)) for one in addresses]
    elif _OF_MACHINE.exists():
        start = _OF_MACHINE.read_text("utf-8", "replace") + "\n"
    return start + "".join("\t".join(entry) + "\n" for entry in entries)
