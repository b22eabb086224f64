"""Tells clients which kinds the API serves, in the new and in the old form."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.apiserver.answers import Answer, json_answer

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.cache.catalogue import Catalogue

_NAMES_MAX: Final = 2
"""A group and a version."""
_AGGREGATED: Final = "as=APIGroupDiscoveryList"
_CONTENT_TYPE: Final = b"application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


class Discovery:
    """Answers `/api`, `/apis` and what is directly below."""

    def __init__(self, catalogue: Catalogue) -> None:
        self._catalogue = catalogue

    def answer(self, path: str, accept: str) -> Answer | None:
        """Return the answer for a path, None if it is another one."""
        root, *names = path.strip("/").split("/")
        if root not in ("api", "apis") or len(names) > _NAMES_MAX:
            return None
        if not names and _AGGREGATED in accept and "v=v2;" in f"{accept};":
            return self._aggregated(is_core=root == "api")
        if root == "api":
            names = ["", *names]
        match names:
            case [""]:
                addresses: list[Any] = []  # clients keep the address that they use
                return json_answer(
                    {
                        "kind": "APIVersions",
                        "versions": ["v1"],
                        "serverAddressByClientCIDRs": addresses,
                    }
                )
            case []:
                groups = [self._group(name) for name in self._catalogue.versions() if name]
                return json_answer({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
            case [group]:
                return self._one_group(group)
        return self._resources(*names) if len(names) == _NAMES_MAX else None

    def _one_group(self, name: str) -> Answer | None:
        if name not in self._catalogue.versions():
            return None
        return json_answer({"kind": "APIGroup", "apiVersion": "v1", **self._group(name)})

    def _kinds(self, group: str, version: str) -> list[ResourceKind]:
        return [kind for kind in self._catalogue if (kind.group, kind.version) == (group, version)]

    def _group(self, name: str) -> dict[str, Any]:
        versions = [
            {"groupVersion": f"{name}/{version}", "version": version}
            for version in self._catalogue.versions()[name]
        ]
        return {"name": name, "versions": versions, "preferredVersion": versions[0]}

    def _resources(self, group: str, version: str) -> Answer | None:
        kinds = self._kinds(group, version)
        if not kinds:
            return None
        lines = [line for kind in kinds for line in _old_lines(kind)]
        return json_answer(
            {
                "kind": "APIResourceList",
                "apiVersion": "v1",
                "groupVersion": kinds[0].api_version,
                "resources": lines,
            }
        )

    def _aggregated(self, *, is_core: bool) -> Answer:
        items = [
            {
                "metadata": {"name": group} if group else {},
                "versions": [
                    {
                        "version": version,
                        "freshness": "Current",
                        "resources": [_line(kind) for kind in self._kinds(group, version)],
                    }
                    for version in versions
                ],
            }
            for group, versions in self._catalogue.versions().items()
            if bool(group) is not is_core
        ]
        answer = json_answer(
            {
                "kind": "APIGroupDiscoveryList",
                "apiVersion": "apidiscovery.k8s.io/v2",
                "metadata": {},
                "items": items,
            }
        )
        return Answer(200, answer.body, _CONTENT_TYPE)


def _line(kind: ResourceKind) -> dict[str, Any]:
    return {
        "resource": kind.resource,
        "responseKind": {"group": kind.group, "version": kind.version, "kind": kind.kind},
        "scope": "Namespaced" if kind.is_namespaced else "Cluster",
        "singularResource": kind.singular,
        "verbs": kind.verbs,
        "shortNames": kind.short_names,
        "categories": kind.categories,
        "subresources": [
            {
                "subresource": part.name,
                "responseKind": dict(
                    zip(("group", "version"), _split(part.api_version), strict=True),
                    kind=part.kind,
                ),
                "verbs": part.verbs,
            }
            for part in kind.subresources.values()
        ],
    }


def _old_lines(kind: ResourceKind) -> Iterable[dict[str, Any]]:
    yield {
        "name": kind.resource,
        "singularName": kind.singular,
        "namespaced": kind.is_namespaced,
        "kind": kind.kind,
        "verbs": kind.verbs,
        "shortNames": kind.short_names,
        "categories": kind.categories,
    }
    for part in kind.subresources.values():
        group, version = _split(part.api_version)
        other = {} if part.api_version == kind.api_version else {"group": group, "version": version}
        yield {
            "name": f"{kind.resource}/{part.name}",
            "singularName": "",
            "namespaced": kind.is_namespaced,
            "kind": part.kind,
            "verbs": part.verbs,
            **other,
        }


def _split(api_version: str) -> tuple[str, str]:
    group, _, version = api_version.rpartition("/")
    return group, version
