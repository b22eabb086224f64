"""The table of pods."""

from typing import Final

from decube.cli.resources import Object, RestResource
from decube.cli.terminal.output import format_pairs
from decube.cli.terminal.table import Columns
from decube.client.routes import PODS
from decube.model.names import validate_name

Pod = Object

_COLUMNS: Final = ("NAMESPACE", "NAME", "STATUS", "NODE", "LABELS", "UPDATED", "VERSION")


def pod_table_cells(pod: Pod) -> dict[str, str]:
    """Return a pod's cells by column."""
    labels = format_pairs(pod.get("labels") or {})
    cells = {
        "NAMESPACE": pod.get("namespace"),
        "NAME": pod.get("name"),
        "STATUS": pod.get("status"),
        "NODE": pod.get("node_name"),
        "LABELS": labels,
        "UPDATED": pod.get("updated_at"),
        "VERSION": pod.get("resource_version"),
    }
    return {column: str(cell or "-") for column, cell in cells.items()}


def _pod_table_row(pod: Pod) -> list[str]:
    cells = pod_table_cells(pod)
    return [cells[column] for column in _COLUMNS]


POD: Final = RestResource(
    name="pod",
    route=PODS,
    check_identity=validate_name,
    identity="name",
    form="NAME",
    columns=Columns(_COLUMNS, required=2, free_text="LABELS"),
    row=_pod_table_row,
    key_prefix="/decube/pods/",
)
