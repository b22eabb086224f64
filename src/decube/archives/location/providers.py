"""Opens buckets of the three providers with the settings in the environment.

obstore reads the providers' variables itself. This module adds what it lacks: plain HTTP for
endpoints that are `http://`, virtual hosts at other servers than Amazon's, the keys of AWS' shared
credentials file, and the rule for the cloud's metadata service.
"""

from __future__ import annotations

import os
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from decube.archives.location import bucket as limits
from decube.archives.location.bucket import BucketLocation, BucketOpeners
from decube.archives.location.credentials import (
    ENDPOINTS,
    aws_keys_loader,
    missing_credentials_error,
)
from decube.archives.location.s3 import S3Location, S3Requests
from decube.archives.location.s3_endpoint import ENDPOINT_VARIABLES, s3_endpoint
from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid
from decube.kit.net.proxies import is_exempt, proxy_variable

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from obstore.store import S3Credential

    from decube.archives.location.bucket import Bucket, RequestLimits
    from decube.archives.location.credentials import AwsKeys

_OPTION_PREFIXES: Final = {"gs": "GOOGLE_", "az": "AZURE_"}
_OWN_PROXY_VARIABLES: Final = {
    "s3": "AWS_PROXY_URL",
    "gs": "GOOGLE_PROXY_URL",
    "az": "AZURE_PROXY_URL",
}
_METADATA_SERVICES: Final = "169.254.0.0/16,fd00:ec2::/32,metadata.google.internal,127.0.0.0/8"
# Where S3's own requests would be wrong: other endpoints, other headers.
_ONLY_OBSTORE: Final = ("AWS_S3_EXPRESS", "AWS_REQUEST_PAYER", "AWS_SKIP_SIGNATURE")
# obstore asks again five minutes before the end.
_KEYS_VALID: Final = timedelta(minutes=10)
_CLOCK: Final = SystemClock()


def open_bucket(
    scheme: str,
    bucket: str,
    prefix: str,
    environment: Mapping[str, str],
    *,
    metadata_allowed: bool = False,
) -> BucketLocation:
    """Open a bucket without any request. Raises `Invalid`, also if obstore is not installed."""
    try:
        from obstore.exceptions import BaseError  # noqa: PLC0415 - an extra
        from obstore.store import AzureStore, GCSStore, S3Store  # noqa: PLC0415
    except ImportError as error:
        raise Invalid(
            f"{scheme}:// locations need the package obstore",
            field="location",
            hint="install it next to DeCube: pip install obstore",
        ) from error
    url = f"{scheme}://{bucket}" + (f"/{prefix}" if prefix else "")
    auth_error = missing_credentials_error(
        scheme, url, environment, metadata_allowed=metadata_allowed
    )
    kind: Any = {"s3": S3Store, "gs": GCSStore, "az": AzureStore}[scheme]
    options: dict[str, Any] = {"prefix": prefix or None}
    if auth_error is not None:
        options["skip_signature"] = True
    keys = (
        aws_keys_loader(environment, metadata_allowed=metadata_allowed) if scheme == "s3" else None
    )
    if scheme == "s3":
        options |= _s3_options(bucket, environment, keys)
    else:
        # obstore reads only the variables of this process. Its options have the same names.
        options |= {
            name.lower(): value
            for name, value in environment.items()
            if name.startswith(_OPTION_PREFIXES[scheme]) and os.environ.get(name) != value
        }
    client_options = _client_options(scheme, bucket, environment)

    def open_with(request_limits: RequestLimits) -> Bucket:
        try:
            opened: Bucket = kind(bucket, **options, **request_limits.options(client_options))
        except (BaseError, ValueError) as error:
            reason = str(error).partition("\n")[0]
            raise Invalid(f"cannot use the location {url}: {reason}", field="location") from error
        return opened

    buckets = BucketOpeners(
        partial(open_with, limits.REQUEST_LIMITS), partial(open_with, limits.UPLOAD_LIMITS)
    )
    endpoint = s3_endpoint(bucket, environment)
    if keys is None or "@" in endpoint.url or any(map(environment.get, _ONLY_OBSTORE)):
        return BucketLocation(url, buckets, auth_error)
    requests = S3Requests(endpoint.bucket_url(bucket), endpoint.region, keys)
    return S3Location(url, buckets, requests, prefix)


def _client_options(scheme: str, bucket: str, environment: Mapping[str, str]) -> dict[str, object]:
    """Return the options of obstore's HTTP client that depend on the endpoint."""
    options: dict[str, object] = {}
    if any(environment.get(name, "").startswith("http://") for name in ENDPOINTS[scheme]):
        options["allow_http"] = True
    if scheme == "s3":
        url = s3_endpoint(bucket, environment).url
    else:
        url = next(filter(None, map(environment.get, ENDPOINTS[scheme])), "")
    with suppress(ValueError):  # obstore reports an invalid endpoint
        if is_exempt(url, environment) and not environment.get(_OWN_PROXY_VARIABLES[scheme]):
            options |= _bypass_options(urlsplit(url).hostname or "", environment)
    return options


def _bypass_options(host: str, environment: Mapping[str, str]) -> dict[str, str]:
    """Make obstore reach a host directly: it would proxy loopback, and reads `NO_PROXY` otherwise.

    It takes exceptions only with one proxy for all requests, also those for credentials.
    """
    variable = partial(proxy_variable, environment, like_go=True)  # obstore has the same order
    if proxy := variable("https_proxy"):
        exceptions = f"{host},{_METADATA_SERVICES},{variable('no_proxy')}"
        return {"proxy_url": proxy, "proxy_excludes": exceptions}
    return {"proxy_url": variable("http_proxy"), "proxy_excludes": "*,0.0.0.0/0,::/0"}


def _s3_options(
    bucket: str, environment: Mapping[str, str], keys: Callable[[], AwsKeys] | None
) -> dict[str, Any]:
    """Return the S3 options that obstore would not derive correctly from the environment."""
    # Google's S3 interface and others cannot delete several objects by one request.
    options: dict[str, Any] = {"disable_bulk_delete": True}
    endpoint = s3_endpoint(bucket, environment)
    if any(environment.get(name) or os.environ.get(name) for name in ENDPOINT_VARIABLES):
        options["aws_endpoint_url_s3"] = endpoint.url
        options["virtual_hosted_style_request"] = endpoint.virtual_hosted
    if keys is not None:
        # `environment` can differ from this process's, which obstore reads.
        options["credential_provider"] = _s3_credential_provider(keys)
    if keys is not None or environment.get("AWS_REGION") or environment.get("AWS_DEFAULT_REGION"):
        options["region"] = endpoint.region
    if metadata := environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT"):
        options["metadata_endpoint"] = environment.get("AWS_METADATA_ENDPOINT") or metadata
    return options


def _s3_credential_provider(keys: Callable[[], AwsKeys]) -> Callable[[], S3Credential]:
    def credential() -> S3Credential:
        access_key, secret_key, token = keys()
        return {
            "access_key_id": access_key,
            "secret_access_key": secret_key,
            "token": token or None,
            "expires_at": _CLOCK.now() + _KEYS_VALID,
        }

    return credential
