"""Generates `src/decube/cli/addons/upstream/` from the pinned Go modules of the add-ons.

    .venv/bin/python -m tools.addons.upstream

It needs Go, and Helm from `make kubernetes`. The manifests are stored as compressed JSON: their
CRDs are two megabytes of YAML, which `decube addons list` would have to parse.
"""

from __future__ import annotations

import gzip
import json
import shutil
import tempfile
from pathlib import Path
from typing import Any, Final

import yaml

from tools.dist.layers import ROOT, run

_TARGET: Final = ROOT / "src/decube/cli/addons/upstream"
_CERT_MANAGER: Final = (
    "github.com/cert-manager/cert-manager@v1.21.1",
    "h1:0LttV37Q5c2CBNoHkjuI8sLKTXWZDC2SwQkxrBMKV9w=",
)
_GATEWAY_API: Final = (  # the version that the Traefik of the add-on `ingress` implements
    "sigs.k8s.io/gateway-api@v1.4.1",
    "h1:NPxFutNkKNa8UfLd2CMlEuhIPMQgDQ6DXNKG9sHbJU8=",
)


def main() -> None:
    """Write the manifests and the licence of each project."""
    source = _download(*_CERT_MANAGER)
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "cert-manager"}}
    _write("cert-manager", source, [namespace, *_render_cert_manager(source)])
    source = _download(*_GATEWAY_API)
    files = sorted(source.glob("config/crd/standard/*.yaml"))
    _write("gateway", source, [yaml.safe_load(file.read_bytes()) for file in files])


def _download(module: str, checksum: str) -> Path:
    found = json.loads(run("go", "mod", "download", "-json", module))
    if found["Sum"] != checksum:
        raise SystemExit(f"{module} has the checksum {found['Sum']}, not {checksum}")
    return Path(found["Dir"])


def _render_cert_manager(source: Path) -> list[dict[str, Any]]:
    """Render the chart as cert-manager does for its static manifests."""
    version = _CERT_MANAGER[0].partition("@")[2]
    helm = ROOT / "tools/peers/kubernetes/bin/helm"
    chart, values = source / "deploy/charts/cert-manager", "crds.enabled=true,creator=static"
    with tempfile.TemporaryDirectory() as scratch:
        run(
            helm,
            "package",
            chart,
            f"--version={version}",
            f"--app-version={version}",
            "-d",
            scratch,
        )
        (archive,) = Path(scratch).iterdir()
        options = ("--namespace=cert-manager", f"--set={values},startupapicheck.enabled=false")
        text = run(helm, "template", "cert-manager", archive, *options)
    return list(filter(None, yaml.safe_load_all(text)))


def _write(name: str, source: Path, objects: list[dict[str, Any]]) -> None:
    for obj in objects:
        obj.pop("status", None)
    text = json.dumps(objects, separators=(",", ":"))
    (_TARGET / f"{name}.json.gz").write_bytes(gzip.compress(text.encode(), mtime=0))
    shutil.copyfile(source / "LICENSE", _TARGET / f"{name}.LICENSE")


if __name__ == "__main__":
    main()
