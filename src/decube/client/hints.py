"""Hints for the user, by the `reason` in the details of an error."""

from typing import Final

HINTS_BY_REASON: Final = {
    "credentials": "`decube login` stores a token for this server; DECUBE_TOKEN and --token-file "
    "give one, too",
    "latched": "the server's log has the cause; it exits within a minute, and after a restart it "
    "has all acknowledged writes",
    "unhealthy": "the server runs but its store takes no writes; its log has the cause; restart it",
}
"""They take precedence over the default hint of the error class."""
