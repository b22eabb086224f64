"""The rules of a ClusterRole that collects those of others. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.model.label_selector import read_selector

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.orchestrator.model.metadata import Object

AGGREGATION_RULE: Final = "aggregationRule"


def aggregated_rules(role: Object, roles: Sequence[Object]) -> list[Object]:
    """Return the rules of all roles that a role selects, and that these select, each once."""
    seen, waiting = {role["metadata"]["name"]: role}, [role]
    while waiting:
        found = waiting.pop().get(AGGREGATION_RULE, {}).get("clusterRoleSelectors") or ()
        selectors = [read_selector(one) for one in found]
        for other in roles if selectors else ():
            name, labels = other["metadata"]["name"], other["metadata"].get("labels", {})
            if name not in seen and any(one.matches(labels) for one in selectors):
                seen[name] = other
                waiting.append(other)
    plain = (one for _, one in sorted(seen.items()) if AGGREGATION_RULE not in one)
    rules = (rule for one in plain for rule in one.get("rules") or ())
    return list({repr(sorted(rule.items())): rule for rule in rules}.values())
