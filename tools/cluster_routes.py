"""Finds the routes below `/decube/v1/` in the source, so that no list of them can be incomplete."""

from __future__ import annotations

import importlib
import inspect
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import decube
from decube.serving.part import CLUSTER_ROUTES_PREFIX
from decube.serving.rest.routing import endpoints_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.serving.rest.routing import Endpoint


@cache
def cluster_endpoints() -> list[Endpoint]:
    """Return the endpoints by path and method. Their handlers cannot be called."""
    endpoints = [
        endpoint
        for handlers in _classes_with_routes()
        for endpoint in endpoints_of(object.__new__(handlers))
        if endpoint.route.path.startswith(CLUSTER_ROUTES_PREFIX)
    ]
    return sorted(endpoints, key=lambda endpoint: (endpoint.route.path, endpoint.route.method))


def routes_page(notice: str) -> str:
    """Return docs/reference/cluster-api.md."""
    rows = [
        f"| `{endpoint.route.method} {endpoint.route.template}` | {_summary(endpoint)} |\n"
        for endpoint in cluster_endpoints()
    ]
    return _HEAD.format(notice=notice) + "".join(rows)


_HEAD = """# Cluster API

{notice}
With the orchestrator, every server has these routes on the Kubernetes port, and below `/kubernetes`
on the REST port. They take the same credentials as the Kubernetes API, and their errors are its
`Status` objects.

```sh
kubectl get --raw /decube/v1/openapi.json
```

That document has their parameters and fields. [Permissions](permissions.md#cluster-api) says who
may use each route.

| route | purpose |
|---|---|
"""


def _summary(endpoint: Endpoint) -> str:
    return (inspect.getdoc(endpoint.handler) or "").partition("\n")[0]


def _classes_with_routes() -> Iterator[type]:
    root = Path(decube.__file__).parent
    for file in sorted(root.rglob("*.py")):
        if "\nfrom decube.serving.rest.routing import " not in file.read_text(encoding="utf-8"):
            continue
        name = ".".join(file.relative_to(root.parent).with_suffix("").parts)
        for _, member in inspect.getmembers(importlib.import_module(name), inspect.isclass):
            has_routes = any(hasattr(value, "__routes__") for value in vars(member).values())
            if member.__module__ == name and has_routes:
                yield member
