"""Finds the endpoint of a path. A feature's routes are loaded at the first request for them."""

from __future__ import annotations

import re
from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import unquote

from decube.kit.errors import require
from decube.serving.part import CLUSTER_ROUTES_PREFIX
from decube.serving.rest.cluster_routes import EVERY_NAMESPACE
from decube.serving.rest.routing import endpoints_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.serving.part import ClusterRoutes
    from decube.serving.rest.routing import Endpoint

_PARAMETER: Final = re.compile(r"\{(?P<name>\w+)(?P<takes_rest>:path)?\}")


class PathMatch(NamedTuple):
    """An endpoint that has the path of a request, and the values of the path's parameters."""

    endpoint: Endpoint
    parameters: dict[str, str]


class FeatureRoutes:
    """The routes of one feature."""

    def __init__(self, declared: ClusterRoutes) -> None:
        self._declared = declared

    @cached_property
    def endpoints(self) -> list[Endpoint]:
        """The endpoints. The first use imports them."""
        endpoints = list(endpoints_of(self._declared.load()))
        for endpoint in endpoints:
            path = endpoint.route.path
            require(_first_segment(path) in self._declared.segments, f"the part lists {path}")
        return endpoints

    @cached_property
    def _patterns(self) -> list[re.Pattern[str]]:
        return [_compile_path(endpoint) for endpoint in self.endpoints]

    def match(self, path: str) -> list[PathMatch]:
        """Return the endpoints of all methods that have a percent-encoded path."""
        return [
            PathMatch(endpoint, _decode_parameters(found, endpoint.route.path))
            for endpoint, pattern in zip(self.endpoints, self._patterns, strict=True)
            if (found := pattern.fullmatch(path))
        ]


class RouteTable:
    """The routes of all features, by the segment that follows `/decube/v1/`."""

    def __init__(self, declared: Sequence[ClusterRoutes]) -> None:
        self.features = [FeatureRoutes(routes) for routes in declared]
        self._by_segment: dict[str, FeatureRoutes] = {}
        for routes, feature in zip(declared, self.features, strict=True):
            for segment in routes.segments:
                require(segment not in self._by_segment, f"one feature has the paths of {segment}")
                self._by_segment[segment] = feature

    def find_feature(self, path: str) -> FeatureRoutes | None:
        """Return the feature that a path belongs to, whether or not it has such a route."""
        return self._by_segment.get(_first_segment(path))


def _first_segment(path: str) -> str:
    return path.removeprefix(CLUSTER_ROUTES_PREFIX).partition("/")[0]


def _compile_path(endpoint: Endpoint) -> re.Pattern[str]:
    patterns = {
        argument.name: argument.parameter.pattern for argument in endpoint.signature.arguments
    }
    segments = []
    for segment in endpoint.route.path.split("/"):
        if parameter := _PARAMETER.fullmatch(segment):
            name = parameter["name"]
            pattern = patterns.get(name) or (".*" if parameter["takes_rest"] else "[^/]+")
            segments.append(f"(?P<{name}>{pattern})")
        else:
            segments.append(re.escape(segment))
    return re.compile("/".join(segments))


def _decode_parameters(found: re.Match[str], template: str) -> dict[str, str]:
    """One like `{file:path}` stays percent-encoded, because its segments could have slashes."""
    parameters = {
        name: value if f"{{{name}:path}}" in template else unquote(value)
        for name, value in found.groupdict().items()
    }
    if parameters.get("namespace") == EVERY_NAMESPACE:
        parameters["namespace"] = ""
    return parameters
