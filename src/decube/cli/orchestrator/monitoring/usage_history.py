"""The table of `decube top history`, with a line of bars for each resource."""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from decube.cli.terminal.output import can_stdout_encode, format_size

HEADER: Final = ("RESOURCE", "HISTORY", "LAST", "PEAK", "REQUEST", "LIMIT")
_BARS: Final = "▁▂▃▄▅▆▇█"
_ASCII_BARS: Final = "_.-=+*#@"
_WIDTH: Final = 24
Values = Sequence[float | None]


def history_rows(series: Mapping[str, Any]) -> list[tuple[str, ...]]:
    """Return a row for each resource with samples."""
    rows = []
    for name in ("cpu", "memory", "disk", "volumes"):
        values = series[name]
        known = [index for index, value in enumerate(values) if value is not None]
        if not known or (name == "volumes" and not any(values)):
            continue
        last = {
            part: series[name + part][known[-1]] if name + part in series else None
            for part in ("_request", "_limit")
        }
        peak = max(value or 0 for value in series.get(f"{name}_peak", values))
        show: Callable[[float], str] = _format_cores if name == "cpu" else _format_bytes
        references = (show(value) if value else "-" for value in last.values())
        rows.append((name, sparkline(values), show(values[known[-1]]), show(peak), *references))
    return rows


def sparkline(values: Values) -> str:
    """Return bars from zero to the highest value. A gap is a space."""
    bars = _BARS if can_stdout_encode(_BARS) else _ASCII_BARS
    size = math.ceil(len(values) / _WIDTH)
    groups = (values[start : start + size] for start in range(0, len(values), size))
    peaks = [max((v for v in group if v is not None), default=None) for group in groups]
    top = max(peak or 0 for peak in peaks) or 1
    return "".join(
        " " if peak is None else bars[round(peak / top * (len(bars) - 1))] for peak in peaks
    )


def _format_cores(cores: float) -> str:
    return f"{math.ceil(round(cores * 1000, 2))}m"


def _format_bytes(size: float) -> str:
    return format_size(round(size))
