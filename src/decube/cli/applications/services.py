"""Finds the workloads and pods of an application's services, for the commands that act on them."""

from typing import TYPE_CHECKING

from decube.applications.running_services import RunningServices
from decube.cli.applications.selection import Selection, select_application
from decube.cli.kubernetes.options import Session
from decube.cli.orchestrator.pod_selection import most_useful_first
from decube.kit.errors import NotFound
from decube.kube.databases.instances import is_instance, is_primary
from decube.kube.pods import phase_of

if TYPE_CHECKING:
    from decube.kube.api import Pod


class Services(RunningServices):
    """The services of the application that a command means. All methods raise `DecubeError`."""

    @classmethod
    async def read(cls, session: Session, selection: Selection, namespace: str) -> Services:
        """Return those of the selected application."""
        return await cls.of(await select_application(session, selection, namespace))

    @property
    def session(self) -> Session:
        """A session in the application's namespace."""
        return Session(self.application.api, self.application.namespace)

    async def running_pods(self, service: str) -> list[Pod]:
        """Return at least one pod of a service: ready ones first, and then the newest."""
        self.workload(service)
        pods = [pod for pod in await self.pods(service) if phase_of(pod) == "Running"]
        pods = [pod for pod in pods if is_primary(pod) or not is_instance(pod)]
        if not pods:
            raise NotFound(
                f"{service} has no running container",
                hint=f"`decube apps status` shows why; `decube apps run {service}` starts one",
            )
        return most_useful_first(pods)
