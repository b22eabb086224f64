"""Machine plans: the upgrade, rollback or reboot of many machines, one batch after another.

The plan is one row of the store, which the servers advance whenever somebody asks about it. The
updater of each machine (`installation/updater`) polls for its order, and reports the result.
"""

from typing import Final

PLAN_PATH: Final = "/decube/v1/machine-plan"
