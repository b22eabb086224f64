"""Writes the components of a release as a CycloneDX software bill of materials (SBOM)."""

from __future__ import annotations

import uuid
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from cyclonedx.contrib.license.factories import LicenseFactory
from cyclonedx.model import ExternalReference, ExternalReferenceType, Property, XsUri
from cyclonedx.model import component as cyclonedx
from cyclonedx.model.bom import Bom
from cyclonedx.output.json import JsonV1Dot6
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
from packageurl import PackageURL

from tools.dist.archive import epoch_seconds
from tools.dist.layers import BuildError

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from tools.dist.components import Component
    from tools.dist.release import Release

_TYPE_BY_SOURCE: Final = {
    "https://conda.anaconda.org/": "conda",
    "https://crates.io/": "cargo",
    "https://pkg.go.dev/": "golang",
    "https://pypi.org/": "pypi",
    "https://snapshot.debian.org/": "deb",
    "https://www.npmjs.com/": "npm",
}
_GROUP_PROPERTY: Final = "decube:group"


def write_sbom(release: Release, groups: Mapping[str, list[Component]], output: Path) -> Path:
    """Write the SBOM into a directory. Raises `BuildError` if it violates the schema."""
    by_url: dict[PackageURL, cyclonedx.Component] = {}
    for group, components in groups.items():
        for component in components:
            url = _package_url(component, release)
            described = by_url.setdefault(url, _describe(component, url))
            described.properties.add(Property(name=_GROUP_PROPERTY, value=group))
    serial_number = uuid.uuid5(uuid.NAMESPACE_OID, f"{release.id} {release.architecture.name}")
    bom = Bom(components=by_url.values(), serial_number=serial_number)
    bom.metadata.timestamp = datetime.fromtimestamp(epoch_seconds(release.time), UTC)
    bom.metadata.component = cyclonedx.Component(
        name="decube",
        version=release.version,
        type=cyclonedx.ComponentType.APPLICATION,
        bom_ref=release.file_stem,
        licenses=[LicenseFactory().make_from_string("Apache-2.0")],
    )
    bom.register_dependency(bom.metadata.component, by_url.values())
    text = JsonV1Dot6(bom).output_as_string(indent=1)
    if error := JsonStrictValidator(SchemaVersion.V1_6).validate_str(text):
        raise BuildError(f"the SBOM violates the schema of CycloneDX: {error}")
    file = output / f"{release.file_stem}.cdx.json"
    file.write_text(text + "\n")
    return file


def _describe(component: Component, url: PackageURL) -> cyclonedx.Component:
    source = XsUri(component.source)
    licence = component.licence.replace("/", " OR ")  # Old crates write `MIT/Apache-2.0`.
    return cyclonedx.Component(
        name=component.name,
        version=component.version,
        bom_ref=str(url),
        purl=url,
        licenses=[LicenseFactory().make_from_string(licence)],
        external_references=[
            ExternalReference(type=ExternalReferenceType.DISTRIBUTION, url=source)
        ],
    )


def _package_url(component: Component, release: Release) -> PackageURL:
    """Return the identifier by which scanners look up vulnerabilities."""
    kinds = (kind for start, kind in _TYPE_BY_SOURCE.items() if component.source.startswith(start))
    if (kind := next(kinds, None)) is None:
        raise BuildError(f"the registry of {component.source} is unknown: add it to {__file__}")
    namespace, _, name = component.name.rpartition("/")
    version, qualifiers = component.version, {}
    if kind == "deb":
        namespace = "debian"
        qualifiers = {"arch": release.architecture.debian, "distro": "debian-12"}
        qualifiers["upstream"] = component.source.split("/")[-3]  # Advisories name the source.
    elif kind == "conda":
        qualifiers = {"channel": "conda-forge"}
    elif kind == "pypi" and f"/{name}/" not in component.source:
        kind = "generic"  # A part of that package, such as the icons of a theme.
    elif (kind, component.name) == ("golang", "std"):
        name, version = "stdlib", version.removeprefix("go")
    return PackageURL(kind, namespace or None, name, version, qualifiers)
