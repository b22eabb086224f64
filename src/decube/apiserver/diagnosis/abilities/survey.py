"""Everything that works in a cluster at one moment, and what a later survey lacks."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.apiserver.diagnosis.abilities.clients import WorkloadSets
from decube.apiserver.diagnosis.abilities.connections import Connections
from decube.apiserver.diagnosis.abilities.data import Mounts, Settings
from decube.apiserver.diagnosis.abilities.hosts import Hosts
from decube.apiserver.diagnosis.abilities.permissions import Permissions
from decube.apiserver.diagnosis.abilities.replacement import Replacements
from decube.apiserver.diagnosis.abilities.workloads import list_workloads
from decube.kube import kinds

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.abilities.losses import Loss
    from decube.apiserver.diagnosis.view import UserScopedLister


class AbilitySurvey:
    """Reads all that it needs at once, so the objects may change afterwards.

    It covers the namespaces whose pods the user may list.
    """

    def __init__(self, view: UserScopedLister, sets: WorkloadSets | None = None) -> None:
        in_use = view.namespaces_with(kinds.PODS, kinds.CRON_JOBS, kinds.SERVICES, kinds.INGRESSES)
        namespaces = [name for name in in_use if view.may_read(kinds.PODS, name, "")]
        workloads = list_workloads(view, namespaces)
        running = (subject for subject, workload in workloads.items() if workload.is_running)
        self._sets = sets or WorkloadSets(running)
        self._hosts = Hosts(view, namespaces)
        self._connections = Connections(view, namespaces, workloads, self._sets)
        self._mounts = Mounts(workloads)
        self._settings = Settings(view, workloads)
        self._permissions = Permissions(view, workloads)
        self._replacements = Replacements(view, workloads)

    def lost_in(self, view: UserScopedLister) -> Iterator[Loss]:
        """Yield what worked at the time of this survey, and does not in a later view."""
        after = AbilitySurvey(view, self._sets)
        yield from self._hosts.lost_in(after._hosts)
        yield from self._connections.lost_in(after._connections)
        yield from self._mounts.lost_in(after._mounts)
        yield from self._settings.lost_in(after._settings)
        yield from self._permissions.lost_in(after._permissions)
        yield from self._replacements.lost_in(after._replacements)
