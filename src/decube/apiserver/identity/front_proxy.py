"""The credentials with which this server vouches for its users to extension API servers.

An extension server believes the `X-Remote-*` headers of a client with a certificate of the front
proxy CA. That CA signs nothing else, and the API itself does not trust it. Like the cluster's CA,
it is derived from the secret that all servers share.
"""

from __future__ import annotations

import json
from datetime import datetime, timedelta
from functools import cache
from typing import TYPE_CHECKING, Final

from decube.apiserver.identity.cluster import bundle_of
from decube.kit.crypto.ca import (
    WRONG_TIME_ZONE,
    LeafRequest,
    PemKeyPair,
    Validity,
    derive_additional_root_ca,
    issue_certificate,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

USER_HEADER: Final = "X-Remote-User"
UID_HEADER: Final = "X-Remote-Uid"
GROUP_HEADER: Final = "X-Remote-Group"
EXTRA_HEADER_PREFIX: Final = "X-Remote-Extra-"
_CA_NAME: Final = "DeCube front proxy"
_CLIENT_NAME: Final = "front-proxy-client"
_VALIDITY: Final = timedelta(days=30)


def issue_front_proxy_certificate(secret: str, now: datetime) -> PemKeyPair:
    """Issue a client certificate of the front proxy, with a new key."""
    request = LeafRequest(_CLIENT_NAME, (), server=False, client=True)
    validity = Validity(now, _VALIDITY, WRONG_TIME_ZONE)
    return issue_certificate(_derive_front_proxy_ca(secret).signer(), request, validity)


def requestheader_config_map_data(secrets: Sequence[str]) -> dict[str, str]:
    """Return the `requestheader-*` data of `extension-apiserver-authentication`. May block."""
    return {
        "requestheader-client-ca-file": bundle_of(_derive_front_proxy_ca, secrets),
        "requestheader-allowed-names": json.dumps([_CLIENT_NAME]),
        "requestheader-username-headers": json.dumps([USER_HEADER]),
        "requestheader-uid-headers": json.dumps([UID_HEADER]),
        "requestheader-group-headers": json.dumps([GROUP_HEADER]),
        "requestheader-extra-headers-prefix": json.dumps([EXTRA_HEADER_PREFIX]),
    }


@cache
def _derive_front_proxy_ca(secret: str) -> PemKeyPair:
    return derive_additional_root_ca(_CA_NAME, secret)
