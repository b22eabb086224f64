"""Generates `src/decube/kube/addons/upstream/` from the pinned Go modules of the add-ons.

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

from decube.kube.addons.manifests import container_of
from decube.kube.lost_nodes.replacement import QUICK_REPLACEMENT
from tools.dist.layers import ROOT, run

_TARGET: Final = ROOT / "src/decube/kube/addons/upstream"
_CERT_MANAGER: Final = (
    "github.com/cert-manager/cert-manager@v1.21.1",
    "h1:0LttV37Q5c2CBNoHkjuI8sLKTXWZDC2SwQkxrBMKV9w=",
)
_GATEWAY_API: Final = (  # the version that the Traefik of the add-on `ingress` implements
    "sigs.k8s.io/gateway-api@v1.7.0",
    "h1:duVnm7nO6oXfMMUWfcDoBph47CYR/ME3NGxccOVglaY=",
)
_CLOUDNATIVE_PG: Final = (  # as in tools/peers/operators/go.mod
    "github.com/cloudnative-pg/cloudnative-pg@v1.30.0",
    "h1:fnhVq44xXx97MNiuvJsPrX1vSjYbgdyBK5MSGfdHdp0=",
)


def main() -> None:
    """Write the manifests and the licence of each project."""
    source = _download(*_CERT_MANAGER)
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "cert-manager"}}
    _write("cert-manager", source, [namespace, *_render_cert_manager(source)])
    source = _download(*_GATEWAY_API)
    # Without its admission policy against earlier CRDs, which would stop an earlier `decube`.
    files = sorted(f for f in source.glob("config/crd/standard/*.yaml") if "_vap_" not in f.name)
    _write("gateway", source, [yaml.safe_load(file.read_bytes()) for file in files])
    source = _download(*_CLOUDNATIVE_PG)
    _write("postgres", source, _render_cloudnative_pg(source))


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


def _render_cloudnative_pg(source: Path) -> list[dict[str, Any]]:
    """Return the release, changed so that the operator survives a machine and a busy moment."""
    release = source / "releases" / f"cnpg-{_CLOUDNATIVE_PG[0].partition('@v')[2]}.yaml"
    objects = list(filter(None, yaml.safe_load_all(release.read_bytes())))
    by_kind = {obj["kind"]: obj for obj in objects}
    by_kind["Namespace"]["metadata"]["labels"][QUICK_REPLACEMENT] = "true"
    spec = by_kind["Deployment"]["spec"]
    pod, container = spec["template"]["spec"], container_of(by_kind["Deployment"])
    spec["replicas"] = 2
    pod["priorityClassName"] = "system-cluster-critical"
    pod["topologySpreadConstraints"] = [
        {
            "topologyKey": "kubernetes.io/hostname",
            "maxSkew": 1,
            "whenUnsatisfiable": "DoNotSchedule",
            "nodeTaintsPolicy": "Honor",
            "labelSelector": spec["selector"],
            "matchLabelKeys": ["pod-template-hash"],
        }
    ]
    container["args"] += ["--leader-lease-duration=10", "--leader-renew-deadline=7"]
    container["imagePullPolicy"] = "IfNotPresent"
    container["resources"]["limits"] = {"memory": "500Mi"}
    container["startupProbe"] |= {"periodSeconds": 2, "failureThreshold": 90}
    for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
        container[probe]["timeoutSeconds"] = 5
    return objects


def _write(name: str, source: Path, objects: list[dict[str, Any]]) -> None:
    for obj in objects:
        obj.pop("status", None)
    text = json.dumps(objects, separators=(",", ":"))
    (_TARGET / f"{name}.json.gz").write_bytes(gzip.compress(text.encode(), mtime=0))
    shutil.copyfile(source / "LICENSE", _TARGET / f"{name}.LICENSE")


if __name__ == "__main__":
    main()
