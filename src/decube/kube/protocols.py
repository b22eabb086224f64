"""The protocols of container and Service ports."""

from __future__ import annotations

from typing import Final

PROTOCOLS: Final = {"SCTP": 132, "TCP": 6, "UDP": 17}
"""The IP protocol number of each, in the order in which validation errors list them."""
