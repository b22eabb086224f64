"""Serves the API server's requests about deleted volumes. It has authorized them.

GET    ?namespace=NAME               list them
DELETE ?name=NAME                    purge one
POST   ?device=NUMBER&bytes=NUMBER   purge the oldest for a server that shares the disk

They are not part of the kubelet API, which everybody with `get nodes/proxy` may call.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import parse_qsl

from decube.kit.errors import Unavailable, system_reason

if TYPE_CHECKING:
    from decube.agent.streams.connection import ApiServerStreamConnection, PodStreamRequest
    from decube.agent.volumes.trash import VolumeTrash


async def serve_deleted_volumes(
    request: PodStreamRequest, trash: VolumeTrash, connection: ApiServerStreamConnection
) -> None:
    """Respond with JSON. Raises `DecubeError`."""
    query = dict(parse_qsl(request.query, keep_blank_values=True))
    result: object = None
    try:
        if request.method == "GET":
            result = await trash.listing(query["namespace"])
        elif request.method == "DELETE":
            await trash.purge(query["name"])
        else:
            result = await trash.reclaim(int(query["device"]), int(query["bytes"]))
    except OSError as error:
        raise Unavailable(f"cannot delete {error.filename}: {system_reason(error)}") from error
    await connection.send_json(result)
