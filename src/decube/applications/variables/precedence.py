"""Decides between the cluster's variables and those of the machine that deploys, without I/O."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal

from msgspec.structs import replace

from decube.applications.variables.types import FILES_MAX, StoredVariables, Variable, values_of

if TYPE_CHECKING:
    from collections.abc import Mapping

Preference = Literal["cluster", "local"]


@dataclass
class Decision:
    """The variables of one deployment. Without a preference, a conflict keeps the cluster's."""

    stored: StoredVariables = field(default_factory=StoredVariables)
    preference: Preference | None = None
    changes: dict[str, Variable] = field(default_factory=dict)
    """What the deployment stores."""
    conflicts: list[str] = field(default_factory=list)
    """The names for which the user must choose."""
    doubtful: list[str] = field(default_factory=list)
    """The names that may have run with other values, before the cluster stored any."""
    overridden: list[str] = field(default_factory=list)
    """The names whose local values yield to those of `decube apps env`."""

    @property
    def variables(self) -> dict[str, Variable]:
        """All variables, as the cluster will have them."""
        return self.stored.variables | self.changes

    def values(self) -> dict[str, str]:
        """Return the variables that have a value."""
        return values_of(self.variables)

    def offer(self, local: Mapping[str, Variable]) -> None:
        """Take the local values that may be taken."""
        known = self.variables
        for name, new in local.items():
            old = known.get(name, Variable(None))
            if old.value is None:
                self.changes[name] = new
            elif old.value == new.value:
                # A change would record this user, and so take the value from the other's shell.
                is_of_other_shell = old.origin == "shell" and old.user != self.stored.user
                if not is_of_other_shell and (confirmed := _confirmed(old, new)) != old:
                    self.changes[name] = confirmed
            elif old.origin == "set":
                self.overridden.append(name)
            elif self.preference == "local" or self._is_update(old, new):
                self.changes[name] = new
            elif self.preference is None:
                self.conflicts.append(name)

    def _is_update(self, old: Variable, new: Variable) -> bool:
        """Return whether a value comes from the same source as the last one."""
        is_own_shell = old.origin == "shell" and old.user == self.stored.user
        is_same_kind = old.origin == new.origin and (is_own_shell or old.origin == "git")
        is_edited_file = not set(new.files).isdisjoint(old.files)
        return bool(new.value) and (is_same_kind or is_edited_file)


def _confirmed(old: Variable, new: Variable) -> Variable:
    """Return a stored variable once another source has deployed the same value."""
    if old.origin == "set" or new.origin == "shell":
        return old
    # A file that was stored before its commit is Git's from then on.
    origin = new.origin if old.origin == "file" else old.origin
    files = tuple(dict.fromkeys((*old.files, *new.files)))[-FILES_MAX:]
    return replace(old, origin=origin, files=files)
