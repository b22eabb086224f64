"""Chooses between the routes for the cluster's alerts and those for a team's."""

from typing import Annotated, Any
from urllib.parse import quote

from cyclopts import Parameter

from decube.client.rest import RestClient
from decube.client.routes import ALERTS, USER
from decube.kit.errors import Denied

Team = Annotated[
    str,
    Parameter(name=["--namespace", "-n"], help="Only a team's; by default yours, or else all."),
]


def call_alerts(
    client: RestClient,
    team: str,
    request: tuple[str, str],
    *,
    named: str = "",
    **options: Any,  # noqa: ANN401 - those of `RestClient.call`
) -> Any:  # noqa: ANN401 - decoded JSON
    """Send a method and a path below the alerts of a team, or without one of the cluster.

    A user who may not do the latter acts for the namespace that the request has `named`, or else
    for the user's only team. Raises `DecubeError`.
    """
    method, path = request
    if not team:
        try:
            return client.call(method, ALERTS + path, **options)
        except Denied as error:
            teams = [named] if named else client.call("GET", USER).get("teams", ())
            if len(teams) > 1:
                error.details = {"hint": f"choose a team, as with `--namespace {teams[0]}`"}
            if len(teams) != 1:
                raise
            team = teams[0]
    return client.call(method, f"{ALERTS}/namespaces/{quote(team, safe='')}{path}", **options)
