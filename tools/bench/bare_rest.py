"""The peer of the REST API: a Litestar handler that returns a constant."""

from __future__ import annotations

import sys

import uvicorn
from litestar import Litestar, get

CONSTANT = {"pod": {"name": "web", "namespace": "default", "status": "running"}, "found": True}


@get(["/", "/api/v1/pods/{name:str}"], sync_to_thread=False)
def constant() -> dict[str, object]:
    """Return the constant response."""
    return CONSTANT


if __name__ == "__main__":
    app = Litestar([constant], openapi_config=None)
    uvicorn.run(app, port=int(sys.argv[1]), loop="uvloop", access_log=False, log_level="warning")
