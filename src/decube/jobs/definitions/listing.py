"""Selects the jobs, schedules or triggers of a namespace in a list."""

from __future__ import annotations

from decube.jobs.namespaces import GLOBAL
from decube.model.names import ALL_NAMESPACES, validate_namespace
from decube.model.selector import EVERYTHING, Selector
from decube.objects.pagination import ListQuery


def list_query(
    namespace: str, selector: Selector = EVERYTHING, limit: int = 0, continue_token: str = ""
) -> ListQuery:
    """Return the query for the objects of a namespace, of `GLOBAL`, or with `*` for all."""
    is_one = namespace not in (GLOBAL, ALL_NAMESPACES)
    return ListQuery(
        namespace=validate_namespace(namespace) if is_one else None,
        fields={"namespace": GLOBAL} if namespace == GLOBAL else {},
        selector=selector,
        limit=limit,
        continue_token=continue_token,
    )
