"""HTTP requests that follow no redirects, so that credentials reach only the server that is meant.

`HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` are respected.
"""

from __future__ import annotations

from urllib import request


def direct_opener(*schemes: request.BaseHandler) -> request.OpenerDirector:
    """Return the standard handlers without the one for redirects, for URLs of some schemes.

    Schemes are `HTTPSHandler` and `HTTPHandler`; both by default.
    """
    opener = request.OpenerDirector()
    for handler in (
        request.ProxyHandler(),
        *(schemes or (request.HTTPHandler(), request.HTTPSHandler())),
        request.HTTPDefaultErrorHandler(),
        request.HTTPErrorProcessor(),
    ):
        opener.add_handler(handler)
    return opener
