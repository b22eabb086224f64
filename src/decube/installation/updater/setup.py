"""The steps of `--trust-key`, which turns the updater on. No cluster ever supplies these keys."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.installation.layout import UPDATER_UNIT
from decube.installation.release_keys import read_key_options, release_key_steps
from decube.installation.steps import service_steps
from decube.installation.units import render_updater_unit
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.installation.layout import Installation, Layout
    from decube.installation.release_keys import Keys
    from decube.installation.steps import Step

_HEADER: Final = "# `decube upgrade --all` may install what one of these keys has signed.\n"


def read_trust_options(values: Sequence[str]) -> Keys | None:
    """Return the keys of `--trust-key`; None if it is not given. Raises `Invalid`."""
    keys = (value for value in values if value != "none")
    return read_key_options(keys, "--trust-key") if values else None


def updater_steps(layout: Layout, installation: Installation, keys: Keys | None) -> list[Step]:
    """Return the steps that add keys and run the updater, if it is asked for or installed."""
    unit = layout.units / UPDATER_UNIT
    if keys is None and not path_exists(unit):
        return []
    return [
        *release_key_steps(layout.trusted_keys, keys or (), _HEADER),
        *service_steps(unit, render_updater_unit(layout, installation), [layout.record]),
    ]
