"""Facts about HelmCharts that admission, the controller and the commands share."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.kube.metadata import Object

CHARTS_GROUP: Final = "helm.cattle.io"
DEFINITIONS_FILE: Final = Path(__file__).with_name("definitions.yaml")
CHART_DEFINITION: Final = f"helmcharts.{CHARTS_GROUP}"
_DEFAULT_ACCOUNT: Final = "helm"
_FIELDS_OF_JOBS: Final = (
    "backOffLimit",
    "bootstrap",
    "helmVersion",
    "jobImage",
    "podSecurityContext",
    "securityContext",
)


def is_of_charts_addon(obj: Object | None) -> bool:
    """Return whether an object is the add-on's. Another CRD of charts has its own controller."""
    labels = obj["metadata"].get("labels") if obj else None
    return (labels or {}).get("decube.io/addon") == "charts"


def is_helm_chart(obj: Object) -> bool:
    """Return whether an object is a HelmChart."""
    return bool(obj["apiVersion"] == f"{CHARTS_GROUP}/v1" and obj["kind"] == "HelmChart")


def account_of(spec: Object) -> str:
    """Return the ServiceAccount, in the chart's own namespace, as which Helm acts."""
    return str(spec.get("serviceAccountName") or _DEFAULT_ACCOUNT)


def referenced_objects(spec: Object) -> list[tuple[str, str]]:
    """Return the resource and name of each Secret and ConfigMap that a spec names."""
    secrets = [
        *spec.get("valuesSecrets", ()),
        *(spec[field] for field in ("authSecret", "dockerRegistrySecret") if field in spec),
    ]
    found = [("secrets", reference["name"]) for reference in secrets]
    if "repoCAConfigMap" in spec:
        found.append(("configmaps", spec["repoCAConfigMap"]["name"]))
    return found


def notes_on_ignored_fields(spec: Object) -> list[str]:
    """Return a note for each field of k3s that has no effect here."""
    notes = [
        f"spec.{field} has no effect: Helm runs on the leading server, not in a Job"
        for field in _FIELDS_OF_JOBS
        if field in spec
    ]
    if spec.get("failurePolicy") == "reinstall":
        notes.append("spec.failurePolicy reinstall acts as retry: a failure never uninstalls")
    return notes
