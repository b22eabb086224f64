"""All checks of the full package, in the order of the report."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.doctor.checks import (
    backups,
    certificates,
    cluster,
    machine,
    network,
    problems,
    remote,
    secret,
    teams,
)

if TYPE_CHECKING:
    from decube.doctor.findings import Check
    from decube.doctor.target import Target

CHECKS: Final = (
    *machine.CHECKS,
    *network.CHECKS,
    *certificates.CHECKS,
    *secret.CHECKS,
    *backups.CHECKS,
    *cluster.CHECKS,
    *teams.CHECKS,
    *problems.CHECKS,
)


def checks_for(target: Target) -> list[Check]:
    """Return all checks. With a login, those that ask its server replace their namesakes."""
    replacements = {check.name: check for check in remote.CHECKS} if target.login else {}
    return [replacements.get(check.name, check) for check in CHECKS]
