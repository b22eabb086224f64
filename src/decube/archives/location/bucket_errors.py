"""Translates the errors of object stores to `DecubeError`s.

obstore puts the HTTP status, the store's own error code, the server and the system's message only
into its texts, together with the details of its Rust errors. These four are read from there; the
rest is dropped, because it can contain parts of a request.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.archives.location.credentials import credentials_example
from decube.archives.location.protocol import IN_ARCHIVE_TIER
from decube.kit.errors import (
    DecubeError,
    Denied,
    Exhausted,
    Invalid,
    NotFound,
    Unauthenticated,
    Unavailable,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

NO_RESPONSE: Final = "no_answer"
"""The `reason` of errors for which the object store sent no response."""

_STATUS: Final = re.compile(r"status code: (\d{3})")
_CODE: Final = re.compile(r"<Code>([\w.]+)</Code>|\(code: ([\w.]+)\)")
_REGION: Final = re.compile(r"<Region>([\w-]+)</Region>")
_CAUSE: Final = re.compile(r"HTTP error: ([^\n]{1,200})")
_SERVER: Final = re.compile(r"Error performing [A-Z]+ https?://(?:[^/?#\s]*@)?([^/?#\s@]{1,200})")
_SYSTEM: Final = re.compile(
    r"(?:Os \{[^{}]*\bmessage|Custom \{\s*kind: \w+,\s*error): \"([^\"\n]{1,200})\""
)
_NOT_TRUSTED: Final = re.compile(r"InvalidCertificate\(\s*(\w+)")
_TIMEOUT: Final = re.compile(r"HttpError \{\s*kind: Timeout")
_BARE_REDIRECT: Final = "Received redirect without LOCATION"
_WHOLE_OBJECT: Final = "non-partial response"

_NO_BUCKET: Final = frozenset({"NoSuchBucket", "ContainerNotFound"})
_NOT_AUTHENTICATED: Final[Mapping[str, str]] = {
    "InvalidAccessKeyId": "the access key is not known",
    "SignatureDoesNotMatch": "the secret key is wrong",
    "ExpiredToken": "the session token has expired",
    "InvalidToken": "the session token is wrong",
    "AuthenticationFailed": "the account key is wrong",
}
_WRONG_REGION: Final = frozenset(
    {"PermanentRedirect", "AuthorizationHeaderMalformed", "IllegalLocationConstraintException"}
)
_WRONG_CLOCK: Final = frozenset({"RequestTimeTooSkewed", "RequestExpired"})
_ARCHIVED: Final = frozenset({"InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"})
_FULL: Final = re.compile(r"Quota|StorageFull|InsufficientStorage|CapExceeded")
_TEMPORARY: Final[Mapping[str, str]] = {
    "NoSuchUpload": "another program or a lifecycle rule of the bucket aborted the upload",
    "EndlessList": "the server sends the same page of its list again",
    "NotXml": "the server does not respond as S3 does",
}
_CREDENTIALS: Final = ("credential", "169.254.169.254", "metadata.google.internal", "token")
# The URL of the object can contain these words, too.
_OBJECT_URL: Final = re.compile(r"https?://(?!169\.254\.169\.254|metadata\.google\.internal)\S+")


class ErrorResponse(NamedTuple):
    """An error response of an object store. Unknown fields are empty."""

    status: str
    code: str
    region: str = ""


def is_range_not_satisfiable(error: Exception) -> bool:
    """Return whether a range read failed with HTTP 416, because the object is shorter."""
    return _parse_http_status(str(error)) == "416"


def is_bucket_missing(error: Exception) -> bool:
    """Return whether a `FileNotFoundError` is about the bucket, and not about an object."""
    return _parse_code(str(error)) in _NO_BUCKET


def translate_bucket_error(verb: str, url: str, key: str, error: Exception) -> DecubeError:
    """Translate an obstore exception to a `DecubeError`."""
    text = str(error)
    target = f"{url}/{key}" if key else url
    code = _parse_code(text)
    region = match[1] if (match := _REGION.search(text)) else ""
    if isinstance(error, FileNotFoundError) and verb == "read" and code not in _NO_BUCKET:
        return NotFound(f"{target} does not exist")
    if _BARE_REDIRECT in text:
        return translate_response(verb, target, ErrorResponse("301", "PermanentRedirect", region))
    if code or _parse_http_status(text):
        return translate_response(
            verb, target, ErrorResponse(_parse_http_status(text), code, region)
        )
    return _connection_error(verb, target, text)


def translate_response(verb: str, target: str, response: ErrorResponse) -> DecubeError:
    """Translate an error response. `target` is the URL of an object or prefix."""
    status, code, region = response
    failed = f"cannot {verb} {target}"
    error: DecubeError
    if code in _NO_BUCKET:
        hint = "create the bucket, or correct its name or the endpoint"
        error = Invalid(f"{failed}: there is no such bucket", reason="no_bucket", hint=hint)
    elif code in _WRONG_REGION or status == "301":
        where = f"in the region {region}" if region else "not in the region of AWS_REGION"
        hint = f"set AWS_REGION={region}" if region else "set AWS_REGION to the bucket's region"
        error = Invalid(f"{failed}: the bucket is {where}", reason="wrong_region", hint=hint)
    elif code in _WRONG_CLOCK:
        text = f"the clocks of this machine and of the server differ too much ({code})"
        error = Unavailable(
            f"{failed}: {text}", reason="clock", hint="correct the clock of this machine"
        )
    elif _FULL.search(code) or status == "507":
        error = Exhausted(f"{failed}: there is no room ({code or status})", reason="no_room")
    elif code in _NOT_AUTHENTICATED or status == "401":
        reason = _NOT_AUTHENTICATED.get(code, "the server wants credentials")
        error = Unauthenticated(f"{failed}: {reason}", hint=_credentials_hint(target))
    elif code in _ARCHIVED:
        text = f"the object is in an archive tier: move it back first ({code})"
        error = Unavailable(f"{failed}: {text}", reason=IN_ARCHIVE_TIER)
    elif code in _TEMPORARY:
        error = Unavailable(f"{failed}: {_TEMPORARY[code]} ({code})")
    elif status == "403" or code == "AccessDenied":
        error = Denied(f"{failed}: these credentials do not allow it ({code or status})")
    else:
        details = " ".join(filter(None, (status, code)))
        error = Unavailable(f"{failed}: the server responded with {details}")
    return error


def _connection_error(verb: str, target: str, text: str) -> DecubeError:
    """Return the error for a store that was not reached, or that obstore did not understand."""
    failed = f"cannot {verb} {target}"
    summary = text.partition("Debug source")[0]
    if any(word in _OBJECT_URL.sub("", summary).lower() for word in _CREDENTIALS):
        return Unauthenticated(f"{failed}: no credentials", hint=_credentials_hint(target))
    if cause := _CAUSE.search(summary):
        server = f"no response from {match[1]}: " if (match := _SERVER.search(summary)) else ""
        reason = _connection_failure_reason(text) or cause[1].lower()
        return Unavailable(f"{failed}: {server}{reason}", reason=NO_RESPONSE)
    if _WHOLE_OBJECT in summary:
        return Unavailable(f"{failed}: the server cannot send a part of an object")
    reason = summary.partition("\n")[0].rpartition(" - ")[2][:200]
    return Unavailable(f"{failed}: the server's response is not valid: {reason}")


def _credentials_hint(target: str) -> str:
    example = credentials_example(target.partition("://")[0])
    return f"credentials come from the environment, such as {example}"


def _connection_failure_reason(text: str) -> str:
    """Return why a server did not respond, or "" if that is unknown."""
    if messages := _SYSTEM.findall(text):
        return str(messages[-1]).lower()
    if untrusted := _NOT_TRUSTED.search(text):
        return f"its certificate is not trusted ({untrusted[1]})"
    return "none came in time" if _TIMEOUT.search(text) else ""


def _parse_code(text: str) -> str:
    return "".join(match.groups(default="")) if (match := _CODE.search(text)) else ""


def _parse_http_status(text: str) -> str:
    return match[1] if (match := _STATUS.search(text)) else ""
