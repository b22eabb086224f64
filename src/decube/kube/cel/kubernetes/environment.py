"""The functions and limits that all expressions in Kubernetes have, like `MustBaseEnvSet`."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING, Final

from decube.kube.cel.kubernetes import (
    addresses,
    authorizer,
    named_formats,
    quantities,
    urls,
    versions,
)
from decube.kube.cel.kubernetes import lists as kubernetes_lists
from decube.kube.cel.language import syntax, types
from decube.kube.cel.language.costs import (
    CallCostEstimate,
    runtime_string_traversal_cost,
    string_traversal_cost,
)
from decube.kube.cel.language.declarations import Environment, MemberOverload
from decube.kube.cel.libraries import (
    conversions,
    formatting,
    lists,
    optionals,
    regexes,
    standard,
    strings,
    times,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.cel.language.costs import CallArgument

CALL_COST_MAX: Final = 1_000_000
"""The limit for one evaluation of one expression: `PerCallLimit`."""
COST_BUDGET: Final = 10_000_000
"""The limit for all rules of an object, or all validations of a policy: `RuntimeCELCostBudget`."""
OUT_OF_BUDGET: Final = (
    "validation failed due to running out of cost budget, no further validation rules will be run"
)
_MESSAGE_BYTES_MAX: Final = 5 * 1024
_LIBRARIES: Final = (
    standard, conversions, times, strings, formatting, regexes, optionals, lists,
    kubernetes_lists, quantities, versions, urls, addresses, named_formats, authorizer,
)  # fmt: skip
_EQUALITY_COSTS: Final = {
    addresses.IP: 1,
    addresses.CIDR: 1,
    quantities.QUANTITY: 1,
    versions.SEMVER: 1,
    named_formats.FORMAT: 7,
}


def sanitize_message_expression_result(value: object) -> str:
    """Return the result of a `messageExpression` if it is one short line, and else ""."""
    message = value.strip() if isinstance(value, str) else ""
    return "" if "\n" in message or len(message.encode()) > _MESSAGE_BYTES_MAX else message


def _estimate_equality_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    left, right = operands
    if left.node.type == right.node.type == urls.URL:
        return CallCostEstimate(
            1 if right.known_size is None else string_traversal_cost(right.size.max)
        )
    if left.node.type == right.node.type and left.node.type in _EQUALITY_COSTS:
        return CallCostEstimate(_EQUALITY_COSTS[left.node.type])
    return standard.estimate_comparison_cost(operands)


BASE_ENVIRONMENT: Final = (
    Environment()
    .with_functions(
        replace(overload, estimate=_estimate_equality_cost)
        if overload.function == syntax.EQUALS
        else overload
        for overload in chain.from_iterable(library.OVERLOADS for library in _LIBRARIES)
    )
    .with_types(*types.ORDERED, types.LIST, types.MAP, types.NULL, types.TYPE, types.OPTIONAL)
    .with_types(addresses.IP, addresses.CIDR)
)
UNTYPED_ENVIRONMENT: Final = replace(BASE_ENVIRONMENT, checks_literals=False).with_functions(
    [
        quantities.SIGN_AS_MEMBER,
        MemberOverload(
            "reverse",
            [types.STRING],
            types.STRING,
            lambda text: text[::-1],
            cost=runtime_string_traversal_cost,
        ),
    ]
)
"""For stored expressions that fail today's checks: earlier releases did not check types.

Its users declare their variables as `dyn`. It also has the functions that those releases had.
"""
