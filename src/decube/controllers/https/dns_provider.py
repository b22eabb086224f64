"""Creates or deletes TXT records with Lexicon, in a process of its own.

Its providers block, set no timeouts, and can put credentials into their errors. The request comes
as JSON on stdin, and the only output is the cause of a failure, which owners of Ingresses may see.
"""

from __future__ import annotations

import contextlib
import json
import logging
import os
import signal
import sys
from importlib import import_module
from typing import Any, Final
from urllib.parse import quote, quote_plus

_LIMIT_S: Final = 120
_TTL_S: Final = 600
"""Some providers accept no less. A CA asks the authoritative servers, so it does not matter."""


def main() -> None:
    """Carry out the request, and print why that failed, if it did."""
    request = json.load(sys.stdin)
    logging.disable()
    signal.signal(signal.SIGALRM, _give_up)
    signal.alarm(_LIMIT_S)
    try:
        with contextlib.redirect_stdout(sys.stderr):
            for zone, records in request["records"].items():
                _change_zone(request, zone, records)
    except Exception as error:  # noqa: BLE001 - the root of the process, and providers raise anything
        sys.stdout.write(_describe(error, request["options"]))


def _give_up(*_: object) -> None:
    # Not by an exception, which the retries of a provider could catch.
    os.write(1, f"no response within {_LIMIT_S} s".encode())
    os._exit(0)


def _change_zone(request: dict[str, Any], zone: str, records: list[list[str]]) -> None:
    name = request["provider"]
    settings = {"provider_name": name, "domain": zone, "ttl": _TTL_S, name: request["options"]}
    config = import_module("lexicon.config").ConfigResolver().with_dict(settings)
    # Lexicon's own client would guess the zone from a list that it downloads.
    provider = import_module(f"lexicon._private.providers.{name}").Provider(config)
    provider.authenticate()
    try:
        for record, value in records:
            if request["deletes"]:
                provider.delete_record(None, "TXT", f"{record}.", value)
            else:
                provider.create_record("TXT", f"{record}.", value)
    finally:
        provider.cleanup()


def _describe(error: Exception, options: dict[str, str]) -> str:
    if (response := getattr(error, "response", None)) is not None:
        return f"HTTP status {getattr(response, 'status_code', 'unknown')}"
    text = "" if type(error).__module__.startswith("requests") else str(error)  # It has the URL.
    for value in sorted(options.values(), key=len, reverse=True):
        for part in (value, quote(value), quote_plus(value), *value.split(":")):
            text = text.replace(part, "***") if part else text
    return f"{type(error).__name__}: {text}".removesuffix(": ")


if __name__ == "__main__":
    main()
