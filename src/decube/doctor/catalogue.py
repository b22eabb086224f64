"""All checks, in the order of the report."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.doctor.checks import backups, certificates, cluster, machine, network, problems, secret
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.doctor.findings import Check

CHECKS: Final = (
    *machine.CHECKS,
    *network.CHECKS,
    *certificates.CHECKS,
    *secret.CHECKS,
    *backups.CHECKS,
    *cluster.CHECKS,
    *problems.CHECKS,
)


def select_checks(names: Sequence[str]) -> list[Check]:
    """Return the checks with these names or areas; all without any. Raises `Invalid`."""
    areas = dict.fromkeys(map(_area, CHECKS))
    for name in names:
        if name not in areas and all(name != check.name for check in CHECKS):
            raise Invalid(
                f'there is no check "{name}"',
                field="checks",
                hint=f"name an area ({', '.join(areas)}), or one check such as machine/disk",
            )
    return [check for check in CHECKS if not names or {check.name, _area(check)} & set(names)]


def _area(check: Check) -> str:
    return check.name.partition("/")[0]
