"""The inputs of the translation of a project."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.applications.compose.files import LocalPath
    from decube.applications.compose.identity import Accounts
    from decube.applications.compose.options import Options
    from decube.applications.compose.project import Project, Service
    from decube.applications.unnamed_volumes import ImageVolumes
    from decube.kube.docker.images import ImageReport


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

    image_volumes: Mapping[str, ImageVolumes] = {}
    """By the services' names in the cluster. Only a node knows them."""
    runs: Mapping[str, str] = {}
    """By the same names: a text that changes when a service is to repeat its completed task."""
    image_reports: Mapping[str, ImageReport] = {}
    """By the same names. A service whose image no node could inspect has one without a name."""
    pull_secrets: Collection[str] = ()
    """The names of the Secrets with logins to registries."""
    logins: Mapping[str, str] = {}
    """The new content of those that the deployment changes, by their names."""
    default_platform: str = ""
    """For which images are built unless the file names one."""

    def image_of(self, service: Service) -> str:
        """Return a service's image. One that is not built yet has Compose's name for it."""
        default = f"{self.project.name}-{service.name}"
        return self.images.get(service.key) or service.model.get("image") or default
