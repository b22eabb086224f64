"""Reports teams whose network is open to the others, unless an administrator has chosen that."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode

from decube.doctor.findings import Check, Result, join_names, ok_unless
from decube.installation.components import read_kubernetes
from decube.kit.errors import DecubeError
from decube.kit.text import count_of
from decube.kube.kinds import NAMESPACES, NETWORK_POLICIES
from decube.kube.metadata import annotations_of, is_terminating, name_of, namespace_of
from decube.kube.teams.network import NETWORK_ANNOTATION, POLICY_NAME
from decube.kube.teams.policy import TEAM_LABEL

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.doctor.target import Target

_TEAMS: Final = f"{NAMESPACES.path()}?{urlencode({'labelSelector': TEAM_LABEL})}"
_POLICIES: Final = f"{NETWORK_POLICIES.path()}?fieldSelector=metadata.name%3D{POLICY_NAME}"


def check_networks(target: Target) -> Iterator[Result]:
    """Report teams of an earlier release, and those that have deleted their policy."""
    if (kubeconfig := target.kubeconfig) is None:
        return
    try:
        teams = read_kubernetes(kubeconfig, _TEAMS)["items"] or ()
        isolated = set(map(namespace_of, read_kubernetes(kubeconfig, _POLICIES)["items"] or ()))
    except DecubeError as error:
        yield Result("skipped", f"cannot list the teams: {error.message}")
        return
    undecided = [
        name_of(team)
        for team in teams
        if name_of(team) not in isolated and not is_terminating(team)
        if annotations_of(team).get(NETWORK_ANNOTATION) != "open"
    ]
    problems = []
    if undecided:
        remedy = f"decube teams apply {undecided[0]} --network isolated, or --network open"
        message = f"{join_names(undecided)}: the pods of all other teams can connect to it"
        problems.append(Result("warning", message, remedy))
    if teams:
        yield from ok_unless(
            problems, f"{count_of(len(teams), 'team')}, isolated or open by choice"
        )


CHECKS: Final = (Check("cluster/teams", check_networks),)
