"""Which project a directory is, and which application a command means."""

import pytest

from decube.applications.origin import Origin, ProjectIdentity, is_same_project
from decube.applications.projects.locations import choose_location
from decube.applications.projects.types import Location, Lookup, Memory
from decube.kit.errors import Conflict

OURS, THEIRS = ProjectIdentity(commits=("ours",)), ProjectIdentity(commits=("theirs",))
LAPTOP = ProjectIdentity(("first",), ("origin",), ("home",), ("web", "db"))


def running(namespace: str, project: ProjectIdentity = OURS, environment: str = "") -> Location:
    memory = Memory(Origin(environment=environment, project=project))
    return Location("shop", namespace, memory, is_running=True)


def choose(*visible: Location, environment: str = "", is_administrator: bool = True) -> str:
    lookup = Lookup(name="shop", environment=environment, project=OURS)
    return choose_location(lookup, visible, may_use_default=is_administrator).namespace


@pytest.mark.parametrize(
    ("other", "is_same"),
    [
        (ProjectIdentity(commits=("first",), remotes=("fork",)), True),
        (ProjectIdentity(remotes=("origin",)), True),
        (ProjectIdentity(services=("web", "db", "mail")), True),
        (ProjectIdentity(commits=("other",), services=("web", "db")), False),
        (ProjectIdentity(remotes=("other",), services=("web", "db")), False),
        (ProjectIdentity(services=("blog", "db")), False),
    ],
)
def test_the_strongest_evidence_decides(other: ProjectIdentity, *, is_same: bool) -> None:
    assert is_same_project(LAPTOP, other) is is_same


def test_a_name_alone_does_not_lead_an_administrator_to_a_team() -> None:
    assert choose(running("team", THEIRS)) == "shop"
    assert choose(running("team", THEIRS), is_administrator=False) == "team"
    assert choose(running("team")) == "team"


def test_a_member_deploys_a_new_application_to_the_namespace_of_the_team() -> None:
    """The first deployment was denied in a namespace with the name of the application."""

    def at_home(*visible: Location, environment: str = "", may_use_default: bool = False) -> str:
        lookup = Lookup(name="shop", environment=environment, project=OURS, home_namespace="team")
        return choose_location(lookup, visible, may_use_default=may_use_default).namespace

    assert at_home() == "team"
    assert at_home(running("other")) == "other"
    assert at_home(may_use_default=True) == "shop"
    assert at_home(environment="staging") == "shop-staging"
    assert at_home(running("team", environment="staging")) == "shop"


def test_the_default_namespace_comes_first_and_doubt_is_an_error() -> None:
    assert choose(running("preview"), running("shop")) == "shop"
    with pytest.raises(Conflict, match="shop in one and shop in two"):
        choose(running("one"), running("two"))


def test_environments_are_never_confused() -> None:
    assert choose(running("test", environment="staging")) == "shop"
    assert choose(running("shop"), environment="staging") == "shop-staging"
    assert choose(running("shop-staging"), environment="staging") == "shop-staging"
