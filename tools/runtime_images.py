"""The images that the CRI validation suite wants, built from busybox."""

from __future__ import annotations

import json
from http.server import BaseHTTPRequestHandler
from typing import TYPE_CHECKING, Any, Final

from tests.support.nodes.images import Image

if TYPE_CHECKING:
    from pathlib import Path

_TESTED: Final = "registry.k8s.io/e2e-test-images"
_OWN: Final = "gcr.io/k8s-staging-cri-tools"
_SERVER: Final = b"""#!/bin/sh
mkdir -p /var/run /www
echo $$ > /var/run/nginx.pid
echo "httpd is ready" | tee /www/index.html
exec 3< /dev/null
httpd -f -p "$PORT" -h /www &
wait
"""
_USERS: Final = b"""root:x:0:0::/:/bin/sh
www-data:x:33:33::/:/bin/sh
default-user:x:1000:1000::/:/bin/sh
nobody:x:65534:65534::/:/bin/sh
"""
_GROUPS: Final = b"""root:x:0:
www-data:x:33:
users:x:100:
default-user:x:1000:
group-defined-in-image:x:50000:default-user
"""
_FILES: Final = {"bin/nginx": _SERVER, "etc/passwd": _USERS, "etc/group": _GROUPS}


def _web(port: int) -> dict[str, object]:
    """Return settings of a web server that looks like nginx."""
    return {"Cmd": ["/bin/nginx", "master process"], "Env": ["PATH=/bin", f"PORT={port}"]}


_REQUIRED: Final[dict[str, dict[str, object]]] = {
    f"{_TESTED}/busybox:1.29-2": {},
    f"{_TESTED}/nginx:1.14-2": _web(80),
    f"{_TESTED}/httpd:2.4.39-4": _web(80),
    f"{_OWN}/hostnet-nginx-amd64:latest": _web(12003),
    f"{_OWN}/test-image-latest:latest": {"Labels": {"is": "latest"}},
    f"{_OWN}/test-image-tag:test": {"Labels": {"is": "test"}},
    f"{_OWN}/test-image-tag:all": {"Labels": {"is": "all"}},
    f"{_OWN}/test-image-user-uid:latest": {"User": "1002"},
    f"{_OWN}/test-image-user-username:latest": {"User": "www-data"},
    f"{_OWN}/test-image-user-uid-group:latest": {"User": "1003:users"},
    f"{_OWN}/test-image-user-username-group:latest": {"User": "www-data:100"},
    f"{_OWN}/test-image-predefined-group:latest": {"User": "1000"},
    **{f"{_OWN}/test-image-{number}:latest": {"Labels": {"is": number}} for number in "123"},
    **{f"{_OWN}/test-image-tags:{number}": {"Labels": {"is": "tags"}} for number in "123"},
    **{
        f"{name}/pause:3.9": {"Labels": {"is": "pause"}}
        for name in ("registry.k8s.io", "k8s.gcr.io")
    },
}


def build() -> dict[str, Image]:
    """Return all images by their names."""
    return {name: Image(settings=settings, files=_FILES) for name, settings in _REQUIRED.items()}


def listed(root: Path) -> list[dict[str, Any]]:
    """Return the same images for the simulated runtime, with their files in `root`."""
    Image(files=_FILES).unpack(root)
    found: dict[str, dict[str, Any]] = {}
    for name, own in _REQUIRED.items():
        settings = {"Cmd": ["/bin/sleep", "2147483647"], "Env": ["PATH=/bin"], **own}
        variables = dict(variable.split("=") for variable in settings["Env"])
        image = {"names": [], "root": str(root), "command": settings["Cmd"]}
        image |= {"environment": variables, "user": settings.get("User", "")}
        found.setdefault(json.dumps(settings), image)["names"].append(name)
    return list(found.values())


class Mirror(BaseHTTPRequestHandler):
    """Serves `images` for all registries: containerd says which one it means with `ns`."""

    images: dict[str, Image]
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """Respond with a manifest or blob."""
        path, _, registry = self.path.partition("?ns=")
        name, kind, reference = _parts(path)
        known = {
            one: image
            for one, image in self.images.items()
            if one.startswith(f"{registry}/{name}:")
        }
        tagged = known.get(f"{registry}/{name}:{reference}")
        digest = str(tagged.manifest["digest"]) if tagged else reference
        image = next((candidate for candidate in known.values() if digest in candidate.blobs), None)
        data = b"" if image is None else image.blobs[digest]
        is_manifest = image is not None and digest == image.manifest["digest"]
        mime = (
            str(image.manifest["mediaType"])
            if image and is_manifest
            else "application/octet-stream"
        )
        self.send_response(200 if image or not kind else 404)
        self.send_header("Content-Type", mime)
        self.send_header("Content-Length", str(len(data)))
        self.send_header("Docker-Content-Digest", digest)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(data)

    do_HEAD = do_GET  # noqa: N815 - a name of the library

    def log_message(self, *_: object) -> None:
        """Write no log."""


def _parts(path: str) -> tuple[str, str, str]:
    """Return name, kind and reference of `/v2/NAME/KIND/REFERENCE`."""
    words = path.removeprefix("/v2/").split("/")
    return ("/".join(words[:-2]), words[-2], words[-1]) if words[2:] else ("", "", "")
