"""Hints and warnings for the user, shared by commands and executors."""

from typing import Final

HINTS_BY_REASON: Final = {
    "credentials": "`decube login` stores a token for this server; DECUBE_TOKEN and --token-file "
    "give one, too",
    "latched": "the server's log has the cause; it exits within a minute, and after a restart it "
    "has all acknowledged writes",
    "unhealthy": "the server runs but its store takes no writes; its log has the cause; restart it",
}
"""By the `reason` in an error's details. They take precedence over the hint of its class."""
NO_TLS_WARNING: Final = "the token travels without encryption: others on the network can read it"
NO_TLS_HINT: Final = "`decube manual tls` describes TLS"
