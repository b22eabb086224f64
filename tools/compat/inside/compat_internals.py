"""Ends a test that needs the inside of its release, which says nothing about today's product."""

from __future__ import annotations

from typing import NoReturn

uses: list[str] = []
"""What the current test has asked for. A task may have swallowed the exception."""


class InternalsError(Exception):
    """A test needs the release's core, or objects of a server in its own process."""


def reject(what: str) -> NoReturn:
    """Record the use, and raise."""
    uses.append(what)
    raise InternalsError(what)


class Inaccessible:
    """An object of a server. Only the attributes that it was given can be used."""

    def __init__(self, **attributes: object) -> None:
        vars(self).update(attributes)

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("__"):
            raise AttributeError(name)
        reject(f"`{name}` of a server in the test's process")
