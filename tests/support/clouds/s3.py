"""The server of moto, in its own process: AWS' S3 and other services."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import contextmanager
from functools import cache
from typing import TYPE_CHECKING, Any, NamedTuple

import boto3
import httpx2
from tests.support.no_metadata import NO_METADATA

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

BUCKET = "backups"
_ACCESS_KEY, _SECRET_KEY = "AKIATESTS", "of-no-worth"


class S3Server(NamedTuple):
    """The address of a server."""

    url: str

    @property
    def environment(self) -> Mapping[str, str]:
        """The variables for a process that uses the server."""
        return {
            **NO_METADATA,
            "AWS_ENDPOINT_URL": self.url,
            "AWS_ACCESS_KEY_ID": _ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": _SECRET_KEY,
            "AWS_REGION": "us-east-1",
        }

    def client(self) -> Any:  # noqa: ANN401 - boto3 has no types
        """Return a client of AWS' library."""
        return _s3_client(self.url)

    def require_keys(self, *, required: bool) -> None:
        """Enable or disable the check of access keys. When it is enabled, no key is valid."""
        body = b"0" if required else b"1000000000"
        headers = {"Content-Type": "text/plain"}
        httpx2.post(f"{self.url}/moto-api/reset-auth", content=body, headers=headers)

    def object_keys(self) -> list[str]:
        """Return the keys of all objects in the bucket."""
        found = self.client().list_objects_v2(Bucket=BUCKET)
        return sorted(entry["Key"] for entry in found.get("Contents", []))

    def unfinished_uploads(self) -> int:
        """Count the uploads that were neither completed nor aborted."""
        return len(self.client().list_multipart_uploads(Bucket=BUCKET).get("Uploads", []))

    def clear(self) -> None:
        """Remove all objects and unfinished uploads."""
        client = self.client()
        for key in self.object_keys():
            client.delete_object(Bucket=BUCKET, Key=key)
        for upload in client.list_multipart_uploads(Bucket=BUCKET).get("Uploads", []):
            client.abort_multipart_upload(
                Bucket=BUCKET, Key=upload["Key"], UploadId=upload["UploadId"]
            )


@cache
def _s3_client(url: str) -> Any:  # noqa: ANN401 - boto3 has no types
    return boto3.client(
        "s3",
        endpoint_url=url,
        aws_access_key_id=_ACCESS_KEY,
        aws_secret_access_key=_SECRET_KEY,
        region_name="us-east-1",
    )


@contextmanager
def s3_server(host: str = "127.0.0.1") -> Iterator[S3Server]:
    """Run a server with one empty bucket."""
    with aws_server(host) as url:
        server = S3Server(url)
        server.client().create_bucket(Bucket=BUCKET)
        yield server


@contextmanager
def aws_server(host: str = "127.0.0.1") -> Iterator[str]:
    """Run a server for all services of AWS and return its address."""
    process = subprocess.Popen(
        [sys.executable, "-c", _SERVE, host],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
        env={**os.environ, "INITIAL_NO_AUTH_ACTION_COUNT": "1000000000"},
    )
    try:
        assert process.stdout is not None
        yield process.stdout.readline().strip()
    finally:
        process.kill()
        process.communicate()


_SERVE = """
import gc, sys
# Most of its time goes into imports and large models, which are never garbage.
gc.set_threshold(200_000)
from moto.server import ThreadedMotoServer
server = ThreadedMotoServer(ip_address=sys.argv[1], port=0, verbose=False)
server.start()
print("http://{}:{}".format(*server.get_host_and_port()), flush=True)
sys.stdin.read()
"""
