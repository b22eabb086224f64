"""What `decube deploy` does with variables: it asks which ones count, and which are new."""

import sys
from typing import TYPE_CHECKING, Final, Literal

from decube.cli.terminal.confirmation import ask, is_interactive
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import Invalid
from decube.kit.text import join_abbreviated

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.applications.compose.project import Project
    from decube.applications.variables.types import VariableChanges

_NAMES_SHOWN_MAX: Final = 20


def choose_preference(project: Project) -> Literal["cluster", "local"] | None:
    """Ask which values count, if that is in doubt. Raises `Invalid` without a terminal."""
    if (decision := project.variables) is None:
        return None
    if unknown := decision.doubtful:
        raise Invalid(
            f"{project.name} may run with other values of {_join(unknown)}: "
            "an earlier release has deployed it, which stored none",
            field="variables",
            hint="store them with `decube apps env set`; if this machine's values or the "
            "defaults are right, give `--variables local` once",
        )
    if not decision.conflicts:
        return None
    text = f"this machine has other values than the cluster for {_join(decision.conflicts)}"
    if not is_interactive():
        raise Invalid(
            text,
            field="variables",
            hint="`--variables cluster` deploys with the cluster's, and `--variables local` "
            "replaces them",
        )
    _note(text)
    return "local" if ask("Replace the cluster's values?") else "cluster"


def show_variables(project: Project) -> None:
    """Say which values the deployment stores, changes or ignores. Raises `Invalid` at a limit."""
    from decube.applications.variables.types import check_variables

    if (decision := project.variables) is None:
        return
    check_variables(decision.variables)
    values, stored = decision.values(), decision.stored
    if ignored := decision.overridden:
        _note(f"ignoring this machine's {_join(ignored)}: `decube apps env` has set other values")
    if new := decision.changes.keys() - stored.values().keys():
        _note(f"new variables for the cluster: {_join(new)}")
    known = stored.deployed.keys() | stored.values().keys() if stored.deployed else ()
    if changed := [name for name in known if values.get(name) != stored.deployed.get(name)]:
        _note(f"variables that change: {_join(changed)}")


def changes_to_store(project: Project) -> VariableChanges | None:
    """Return what the deployment has taken from this machine, for the server to store."""
    from decube.applications.variables.types import VariableChanges

    if (decision := project.variables) and decision.stored.user:  # An old server has none.
        return VariableChanges(decision.changes, loaded_version=decision.stored.version)
    return None


def _join(names: Iterable[str]) -> str:
    return join_abbreviated(sorted(set(names)), _NAMES_SHOWN_MAX)


def _note(text: str) -> None:
    print(escape_controls(text), file=sys.stderr)
