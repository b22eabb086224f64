"""The route that explains why an object is unhealthy."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

from decube.apiserver.diagnosis.findings import Diagnosis
from decube.apiserver.http.request import ApiRequest
from decube.apiserver.http.request_info import parse_object_path_after_prefix
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import authorized_by_handler
from decube.serving.rest.routing import get

if TYPE_CHECKING:
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.handlers.diagnosis import ObjectHealthDiagnosisHandler
    from decube.registry.cache.catalogue import KindCatalogue

WHY_PATH: Final = "/decube/v1/why/"


class WhyRoutes:
    """The handler of `decube why`."""

    def __init__(
        self,
        diagnosis: ObjectHealthDiagnosisHandler,
        catalogue: KindCatalogue,
        access: ApiServerAccessControl,
    ) -> None:
        self._diagnosis = diagnosis
        self._catalogue = catalogue
        self._access = access

    @get(WHY_PATH + "{path:path}", authorized_by_handler("`get` of the object"), errors=(404,))
    async def diagnose_object(
        self,
        caller: RouteCaller,
        request: ApiRequest,
        path: Annotated[str, Path("Of the object.", example="api/v1/namespaces/default/pods/web")],
    ) -> Diagnosis:
        """Explain why an object is unhealthy, from the objects that the user may read."""
        target = parse_object_path_after_prefix(self._catalogue, path, WHY_PATH)
        request.audited_target = target
        self._access.authorize(caller.user, target)
        return await self._diagnosis.diagnose(caller.user, target)
