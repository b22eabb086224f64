"""Brings an installed object of an add-on up to this DeCube's, and keeps the operator's changes.

Operators edit add-ons, and the manual of earlier releases told them to. So an upgrade only adds
what is missing, and moves images and CRDs forward. `decube addons enable` replaces everything.
"""

from __future__ import annotations

from copy import deepcopy
from typing import TYPE_CHECKING, Final

from decube.kube.addons.manifests import (
    WORKLOAD_KINDS,
    container_of,
    flag_of,
    image_of,
    is_older_image,
    is_older_version,
    set_image,
)
from decube.kube.metadata import annotations_of
from decube.model.addons.names import IMAGE_ANNOTATION

if TYPE_CHECKING:
    from decube.kube.metadata import Object

PREVIOUS_IMAGE_ANNOTATION: Final = "decube.io/addon-previous-image"
"""On a workload until its upgrade is rolled out: the image to return to."""
UNDONE: Final = "AddonUpgradeUndone"
DEFINITION: Final = "CustomResourceDefinition"
ROLES: Final = ("ClusterRole", "Role")
_GATEWAY_PROVIDER: Final = "--providers.kubernetesgateway"
_CHANNEL: Final = "gateway.networking.k8s.io/channel"
_BUNDLE_VERSION: Final = "gateway.networking.k8s.io/bundle-version"


def upgrade_object(pinned: Object, installed: Object) -> Object:
    """Return an installed object with what this DeCube's version of it needs."""
    upgraded = deepcopy(installed)
    if pinned["kind"] == DEFINITION:
        _upgrade_definition(pinned, upgraded)
    elif pinned["kind"] in ROLES and "rules" in pinned:
        rules = upgraded.get("rules") or []
        upgraded["rules"] = rules + [rule for rule in pinned["rules"] if rule not in rules]
    elif pinned["kind"] in WORKLOAD_KINDS:
        _upgrade_workload(pinned, upgraded)
    return upgraded


def end_upgrade(workload: Object, *, is_undone: bool) -> Object:
    """Return a workload that has forgotten its previous image, or returned to it."""
    ended = deepcopy(workload)
    previous = (ended["metadata"].get("annotations") or {}).pop(PREVIOUS_IMAGE_ANNOTATION, "")
    if is_undone and previous:
        set_image(ended, previous)
    return ended


def needs_pinned_gateway_api(pinned: Object, traefik: Object) -> bool:
    """Return whether an upgrade would give a Traefik that serves Gateways another image."""
    is_replaced = image_of(upgrade_object(pinned, traefik)) != image_of(traefik)
    return is_replaced and serves_gateways(traefik)


def serves_gateways(traefik: Object) -> bool:
    """Return whether a workload has Traefik's provider for the Gateway API."""
    flags = map(flag_of, container_of(traefik).get("args") or ())
    return any(flag.startswith(_GATEWAY_PROVIDER) for flag in flags)


def is_older_definition(definition: Object, other: Object) -> bool:
    """Return whether a CRD is of an earlier release of the Gateway API than another."""
    first, second = (annotations_of(obj).get(_BUNDLE_VERSION, "") for obj in (definition, other))
    return is_older_version(first, second)


def _upgrade_definition(pinned: Object, definition: Object) -> None:
    own, new = (obj["metadata"].get("annotations") or {} for obj in (definition, pinned))
    if own.get(_CHANNEL) == new.get(_CHANNEL) and not is_older_definition(pinned, definition):
        definition["metadata"]["annotations"] = own | new
        definition["spec"] = pinned["spec"]


def _upgrade_workload(pinned: Object, workload: Object) -> None:
    own, new = container_of(workload), container_of(pinned)
    if own["name"] != new["name"]:
        return
    annotations = workload["metadata"].setdefault("annotations", {})
    is_movable = IMAGE_ANNOTATION not in annotations and _keeps_old_pods(workload)
    if is_movable and is_older_image(own["image"], new["image"]):
        annotations.setdefault(PREVIOUS_IMAGE_ANNOTATION, own["image"])
        set_image(workload, new["image"])
    own["args"] = _upgrade_arguments(own.get("args") or [], new.get("args") or [])
    volumes = _volumes_by_name(pinned)
    for mount in new.get("volumeMounts") or ():
        _upgrade_mount(mount, volumes[mount["name"]], workload)


def _keeps_old_pods(workload: Object) -> bool:
    """Return whether the old pods go on serving if a node cannot pull the new image."""
    spec = workload["spec"]
    if workload["kind"] != "DaemonSet":
        return bool(spec.get("strategy", {}).get("type") != "Recreate")
    strategy = spec.get("updateStrategy", {})
    has_surge = strategy.get("rollingUpdate", {}).get("maxSurge", 0) not in (0, "0%")
    return bool(has_surge and strategy.get("type") != "OnDelete")


def _upgrade_mount(mount: Object, volume: Object, workload: Object) -> None:
    """Give a path the files of a pinned volume, without hiding those of the operator."""
    container, volumes = container_of(workload), _volumes_by_name(workload)
    mounts = {item["mountPath"]: item for item in container.get("volumeMounts") or ()}
    mounted = volumes.get(mounts.get(mount["mountPath"], {}).get("name", ""), {})
    own, new = _sources_of(mounted), _sources_of(volume)
    if "projected" in mounted:
        missing = [source for key, source in new.items() if key not in own]
        mounted["projected"]["sources"] = [*(mounted["projected"].get("sources") or ()), *missing]
    elif not mounted or (own and own.keys() <= new.keys()):
        container["volumeMounts"] = list((mounts | {mount["mountPath"]: mount}).values())
        volumes.setdefault(volume["name"], volume)
        workload["spec"]["template"]["spec"]["volumes"] = list(volumes.values())


def _volumes_by_name(workload: Object) -> dict[str, Object]:
    volumes = workload["spec"]["template"]["spec"].get("volumes") or ()
    return {volume["name"]: volume for volume in volumes}


def _sources_of(volume: Object) -> dict[tuple[str, str], Object]:
    """Return the ConfigMaps and Secrets of a volume by their kinds and names."""
    return {
        (kind, source[kind].get("name", "")): source
        for source in volume.get("projected", {}).get("sources") or (volume,)
        for kind in ("configMap", "secret")
        if kind in source
    }


def _upgrade_arguments(arguments: list[str], pinned: list[str]) -> list[str]:
    """Add the flags that are missing, and move those forward that name an image."""
    new = {flag_of(argument): argument for argument in pinned}
    present = set(map(flag_of, arguments))
    kept = [
        new[flag] if is_older_image(argument, new.get(flag := flag_of(argument), "")) else argument
        for argument in arguments
    ]
    return kept + [argument for flag, argument in new.items() if flag not in present]
