"""The CNI configuration that Podman's package leaves on a machine."""

from __future__ import annotations

import json
from typing import Final

PODMAN_FILE: Final = "87-podman-bridge.conflist"
_IPAM: Final = {
    "type": "host-local",
    "routes": [{"dst": "0.0.0.0/0"}],
    "ranges": [[{"subnet": "10.88.0.0/16", "gateway": "10.88.0.1"}]],
}


def podman_network(**ipam: str) -> str:
    """Return the content of the file, with more settings for its addresses."""
    bridge = {"type": "bridge", "bridge": "cni-podman0", "isGateway": True, "ipam": _IPAM | ipam}
    return json.dumps({"cniVersion": "0.4.0", "name": "podman", "plugins": [bridge]})
