"""Admission of HelmCharts: nobody gains permissions by letting Helm act for them.

A chart can do all that its ServiceAccount can, and copy the Secrets that it gets as values. So its
writer needs what yields the same directly, also for the Secrets of its HelmChartConfig. That
changes a chart that may not exist yet, so its writer needs the same for the whole namespace.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.permissions import Attributes, Permission, denial_message
from decube.kit.errors import Denied, Unauthenticated
from decube.kube.charts.specs import (
    CHART_DEFINITION,
    account_of,
    is_of_charts_addon,
    notes_on_ignored_fields,
    referenced_objects,
)
from decube.kube.errors import forbidden
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.kube.metadata import Object
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister

_USE_ACCOUNT: Final = Permission("create", "serviceaccounts/token", "")


async def validate_chart_writer(
    attributes: AdmissionAttributes, listers: ObjectLister, guard: Guard
) -> None:
    """Deny a write whose user lacks a permission that the chart lends. Raises `StatusError`."""
    options, namespace = attributes.options, attributes.namespace
    if options.user is None or options.subresource:
        return
    definition = await listers.get_from_cache_or_store(
        CUSTOM_RESOURCE_DEFINITIONS, "", CHART_DEFINITION
    )
    if not is_of_charts_addon(dict(definition) if definition else None):
        return
    spec: Object = (attributes.new or attributes.old or {}).get("spec", {})
    if attributes.kind.kind == "HelmChart":
        account = account_of(spec)
        specs = (spec, await _spec_of_config(attributes, listers)) if attributes.new else ()
        read = [named for source in specs for named in referenced_objects(source)]
    else:
        account, read = "", [("secrets", "")]
    needed = [Attributes(_USE_ACCOUNT, namespace, account)]
    needed += [Attributes(Permission("get", kind, ""), namespace, name) for kind, name in read]
    for action in needed:
        try:
            guard.check(options.user, action)
        except Denied, Unauthenticated:
            reason = (
                f"{denial_message(options.user.name, action)}, which Helm would use for them: "
                "see `decube manual charts#permissions`"
            )
            raise forbidden(attributes.kind, attributes.name, reason) from None
    if attributes.new:
        options.add_warnings(notes_on_ignored_fields(spec))


async def _spec_of_config(attributes: AdmissionAttributes, listers: ObjectLister) -> Object:
    """Return the spec of the HelmChartConfig that applies to a chart, empty without one."""
    if (kind := listers.find_kind(attributes.kind.api_version, "HelmChartConfig")) is None:
        return {}
    config = await listers.get_from_store(kind, attributes.namespace, attributes.name)
    return dict(config["spec"]) if config else {}
