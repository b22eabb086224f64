"""Reads the manifests of add-ons from the package.

An add-on is a list of objects with pinned images: a file in this package, a generated one in
`upstream/` (`tools/addons/upstream.py`), or both. A label marks its objects, and nothing without
it is changed.
"""

from __future__ import annotations

import json
import re
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kube.charts.specs import DEFINITIONS_FILE
from decube.model.addons.names import ADDON_LABEL, AddonName

if TYPE_CHECKING:
    from decube.kube.metadata import Object

WORKLOAD_KINDS: Final = ("DaemonSet", "Deployment")
_HERE: Final = Path(__file__).parent
_IMAGE: Final = re.compile(r"(.+):(v?\d+\.\d+[\d.]*)")


def read_addon(name: AddonName) -> list[Object]:
    """Return new copies of an add-on's objects, in the order in which they are applied."""
    import gzip  # noqa: PLC0415 - only with add-ons

    import yaml  # noqa: PLC0415

    objects: list[Object] = []
    if (upstream := _HERE / "upstream" / f"{name}.json.gz").exists():
        objects += json.loads(gzip.decompress(upstream.read_bytes()))
    if (own := DEFINITIONS_FILE if name == "charts" else _HERE / f"{name}.yaml").exists():
        objects += filter(None, yaml.safe_load_all(own.read_bytes()))
    for obj in objects:
        obj["metadata"].setdefault("labels", {})[ADDON_LABEL] = name
    return objects


@cache
def pinned_images(name: AddonName) -> dict[str, str]:
    """Return the image of each workload of an add-on, by the workload's name."""
    workloads = (obj for obj in read_addon(name) if obj["kind"] in WORKLOAD_KINDS)
    return {obj["metadata"]["name"]: image_of(obj) for obj in workloads}


def addon_of(obj: Object) -> str:
    """Return the add-on to which an object belongs, or ""."""
    return str((obj["metadata"].get("labels") or {}).get(ADDON_LABEL, ""))


def container_of(workload: Object) -> Object:
    """Return the main container of a DaemonSet or Deployment."""
    container: Object = workload["spec"]["template"]["spec"]["containers"][0]
    return container


def image_of(workload: Object) -> str:
    """Return the image of a DaemonSet or Deployment."""
    return str(container_of(workload)["image"])


def set_image(workload: Object, image: str) -> None:
    """Change the image, also in the variables from which an operator learns its own."""
    container = container_of(workload)
    for variable in container.get("env") or ():
        if variable.get("value") == container["image"]:
            variable["value"] = image
    container["image"] = image


def flag_of(argument: str) -> str:
    """Return the flag that an argument sets. Traefik ignores its case."""
    return argument.partition("=")[0].lower()


def is_older_version(version: str, other: str) -> bool:
    """Return whether a version such as `v3.6.12` is before another. "" is before all."""
    first, second = ([*map(int, re.findall(r"\d{1,9}", text)[:3])] for text in (version, other))
    return first < second


def is_older_image(image: str, pinned: str, *, in_any_registry: bool = False) -> bool:
    """Return whether an image is an earlier version of the pinned one."""
    own, other = _IMAGE.fullmatch(image), _IMAGE.fullmatch(pinned)
    if not own or not other:
        return False
    names = {match[1].rpartition("/")[2] if in_any_registry else match[1] for match in (own, other)}
    # A tag such as `v3.8` follows its line.
    line = ".".join(other[2].split(".")[: own[2].count(".") + 1])
    return len(names) == 1 and is_older_version(own[2], line)
