"""Descriptions of the routes about the server itself."""

from __future__ import annotations

from decube.daemon.api import shapes
from decube.serving.node_info import ALARMS, NodeInfo
from decube.serving.rest.operations import Operation, Schema, json_of
from decube.serving.rest.routes import Description

_TYPES = (shapes.Health, shapes.Index, NodeInfo)

_PARAMETERS: dict[str, Schema] = {
    "exclude": {
        "name": "exclude",
        "in": "query",
        "description": (
            "An alarm to ignore, for probes whose failure restarts the server. Another primary is "
            "ignored too."
        ),
        "schema": {"enum": ["", *ALARMS]},
    },
}

_OPERATIONS = (
    Operation(
        method="get",
        path="/",
        name="getIndex",
        summary="Get the paths to start with",
        description="Browsers, which prefer `text/html`, get a page with links.",
        answers=(*json_of(shapes.Index), ("text/html", {"type": "string"})),
    ),
    Operation(
        method="get",
        path="/health",
        name="getHealth",
        summary="Whether the server is healthy",
        description=(
            "503 and `unhealthy`, with the `reason`, if the store accepts no writes: after an error"
            " that a restart ends, or because of the alarm NOSPACE. 200 and `unhealthy` while "
            "another primary has different data, because an operator has to decide between them, "
            "and while the orchestrator has unreadable objects or failing controllers."
        ),
        parameters=("exclude",),
        also=(503,),
        answers=json_of(shapes.Health),
    ),
    Operation(
        method="get",
        path="/node/info",
        name="getNodeInfo",
        summary="Get the server's name, role and addresses",
        answers=json_of(NodeInfo),
    ),
    Operation(
        method="get",
        path="/metrics",
        name="getMetrics",
        summary="Get the metrics in Prometheus' text format",
        answers=(("text/plain", {"type": "string"}),),
    ),
)

NODE_ROUTES = Description(operations=_OPERATIONS, parameters=_PARAMETERS, types=_TYPES)
