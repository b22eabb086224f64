"""Parses and formats quantities such as `500m`, `1.5Gi` or `2e3`, like `resource.Quantity`.

A quantity is exact to a billionth; smaller fractions are rounded up. The canonical form has no
fraction and the largest suffix of its format: `0.5` is `500m`, `1024Mi` is `1Gi`, and `1000` is
`1k`.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final, Literal, NamedTuple

_NANO: Final = 10**9
_BINARY_MAX: Final = (2**63 - 1) * _NANO
_DECIMAL: Final = {
    "n": -9,
    "u": -6,
    "m": -3,
    "": 0,
    "k": 3,
    "M": 6,
    "G": 9,
    "T": 12,
    "P": 15,
    "E": 18,
}
_DECIMAL_SUFFIXES: Final = {exponent: suffix for suffix, exponent in _DECIMAL.items()}
_BINARY: Final = ("", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei")
_QUANTITY_PATTERN: Final = re.compile(
    r"(?P<sign>[+-]?)(?P<whole>[0-9]*)(?:\.(?P<fraction>[0-9]*))?"
    r"(?:(?P<suffix>[numkMGTPE]|[KMGTPE]i)|[eE](?P<exponent>[+-]?[0-9]{1,4}))?"
)
_FORMER_CANONICAL_FORM: Final = re.compile(r"-?[1-9][0-9]*e18")
"""How a9347073 stored larger exponents. Rewriting it would change immutable fields."""
Family = Literal["decimal", "binary", "exponent"]


class Quantity(NamedTuple):
    """A `resource.Quantity`: its value in billionths, and its format, such as binary or decimal."""

    nano: int
    family: Family = "decimal"

    @property
    def value(self) -> int:
        """The quantity in whole units, rounded up, like `Quantity.Value`."""
        return -(-self.nano // _NANO)

    @property
    def milli_value(self) -> int:
        """The quantity in thousandths, rounded up, like `Quantity.MilliValue`."""
        return -(-self.nano // 10**6)

    def __str__(self) -> str:
        """Return the canonical form."""
        if not self.nano:
            return "0"
        if self.family == "binary" and not self.nano % _NANO and abs(self.nano) >= 1024 * _NANO:
            number, power = self.nano // _NANO, 0
            while power < len(_BINARY) - 1 and not number % 1024:
                number, power = number // 1024, power + 1
            return f"{number}{_BINARY[power]}"
        number, exponent = self.nano, -9
        while not number % 1000 and (self.family == "exponent" or exponent < _DECIMAL["E"]):
            number, exponent = number // 1000, exponent + 3
        if self.family == "exponent":
            return f"{number}e{exponent}" if exponent else str(number)
        return f"{number}{_DECIMAL_SUFFIXES[exponent]}"


@lru_cache(maxsize=4096)
def parse_quantity(quantity: str) -> Quantity:
    """Parse a quantity, like `resource.ParseQuantity`. Raises `ValueError`."""
    match = _QUANTITY_PATTERN.fullmatch(quantity)
    if match is None or not (match["whole"] or match["fraction"]):
        raise ValueError(
            "quantities must match the regular expression "
            "'^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
        )
    fraction, suffix = match["fraction"] or "", match["suffix"] or ""
    family: Family = "decimal"
    scale, exponent = 1, 9 - len(fraction)
    if match["exponent"] is not None:
        family, exponent = "exponent", exponent + int(match["exponent"])
    elif suffix.endswith("i"):
        family, scale = "binary", 1024 ** _BINARY.index(suffix)
    else:
        exponent += _DECIMAL[suffix]
    number = int(f"{match['whole']}{fraction}") * scale
    nano = number * 10**exponent if exponent >= 0 else -(-number // 10**-exponent)
    if family == "binary":
        nano = min(nano, _BINARY_MAX)
    return Quantity(-nano if match["sign"] == "-" else nano, family)


@lru_cache(maxsize=4096)
def canonical_quantity(quantity: str) -> str:
    """Return the canonical form of a quantity. Raises `ValueError`."""
    return quantity if _FORMER_CANONICAL_FORM.fullmatch(quantity) else str(parse_quantity(quantity))
