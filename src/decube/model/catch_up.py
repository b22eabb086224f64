"""The bounds of a schedule's catch-up window, for the server and the command line."""

from typing import Final

CATCH_UP_S_MIN: Final = 60
"""A leader failover takes up to this long."""
CATCH_UP_S_MAX: Final = 31 * 24 * 3600
