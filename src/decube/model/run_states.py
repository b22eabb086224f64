"""The states of jobs' runs that servers and commands must classify alike."""

from typing import Final

FAILED_RUN_STATES: Final = ("FAILED", "TIMED_OUT", "LOST")
"""A cancelled run has not failed: somebody wanted it to stop."""
