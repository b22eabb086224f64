"""The inputs of the translation of a project."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.applications.files import LocalPath
    from decube.applications.identity import Accounts
    from decube.applications.options import Options
    from decube.applications.project import Project, Service


class Inputs(NamedTuple):
    """All that the objects depend on. The built `images`, and `accounts`, are by service."""

    project: Project
    options: Options
    local_paths: Mapping[str, LocalPath]
    images: Mapping[str, str]
    accounts: Mapping[str, Accounts] = {}
    salt: str = ""
    """For the names of Secrets. Objects that are only printed have none."""
    stored_claims: Mapping[str, str] | None = None
    """The claims of the namespace, each with its application or "". None without a server."""

    def image_of(self, service: Service) -> str:
        """Return a service's image. One that is not built yet has Compose's name for it."""
        default = f"{self.project.name}-{service.name}"
        return self.images.get(service.key) or service.model.get("image") or default
