"""The REST routes that show what the requester of a run can choose now."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec

from decube.jobs.api.rest.authentication import JobNamespace
from decube.jobs.api.rest.jobs import JobName
from decube.jobs.namespaces import qualify
from decube.jobs.types import MachineChoice
from decube.kit.errors import Invalid
from decube.serving.rest.parameters import Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import STORE_ERRORS, get

if TYPE_CHECKING:
    from decube.jobs.choices.service import ChoiceService


class ChoicesView(msgspec.Struct, frozen=True):
    """The current choices of a parameter. With an `error`, it accepts no value."""

    name: str
    choices: list[str]
    error: str


class ChoicesList(msgspec.Struct, frozen=True):
    """The parameters of a job that have `choices_from`."""

    parameters: list[ChoicesView]


class MachineView(msgspec.Struct, frozen=True):
    """An executor that a job can use, and whether the choice selects it."""

    name: str
    labels: dict[str, str]
    is_chosen: bool


class MachineList(msgspec.Struct, frozen=True):
    """The machines of a job. `error` says why a run with this choice would be rejected."""

    machines: list[MachineView]
    error: str


class ChoiceRoutes:
    """The handlers that list the computed choices and the machines of a job."""

    def __init__(self, choices: ChoiceService) -> None:
        self._choices = choices

    @get(
        "/api/v1/jobs/{name}/choices",
        needs("get", "jobs", name="name"),
        errors=(404, *STORE_ERRORS),
    )
    async def list_job_choices(self, name: JobName, namespace: JobNamespace = "") -> ChoicesList:
        """List the computed choices of a job's parameters.

        They are computed again when a run starts.
        """
        found = await self._choices.of_parameters(qualify(namespace, name))
        return ChoicesList([ChoicesView(*parameter) for parameter in found])

    @get(
        "/api/v1/jobs/{name}/machines",
        needs("get", "jobs", name="name"),
        errors=(404, *STORE_ERRORS),
    )
    async def list_job_machines(
        self,
        name: JobName,
        namespace: JobNamespace = "",
        selector: Annotated[str, Query("Choose by label, like `zone=a,!canary`.")] = "",
        names: Annotated[str, Query("Choose by name; commas separate them.")] = "",
    ) -> MachineList:
        """List the machines that a job can use, and preview a choice.

        For a workflow, these are the machines of its steps with `fan_out`.
        """
        chooser = await self._choices.machines_of(qualify(namespace, name))
        choice = MachineChoice(selector, tuple(names.split(",")) if names else ())
        chosen, rejection = set[str](), ""
        try:
            chosen.update(chooser.matching(choice))
            chooser.choose(choice)
        except Invalid as error:
            rejection = error.message
        machines = chooser.candidates.items()
        views = [MachineView(machine, labels, machine in chosen) for machine, labels in machines]
        return MachineList(views, rejection)
