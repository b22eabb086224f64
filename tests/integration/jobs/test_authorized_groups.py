"""What a user outside a job's `authorized_groups` can do with its schedules and triggers."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tools.servers import NodeProcess

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.kit.errors import Denied

if TYPE_CHECKING:
    from pathlib import Path

ACCESS = "/api/v1/access"


def test_an_outsider_stops_a_job_but_never_starts_it(tmp_path: Path) -> None:
    """An outsider could resume both, and move both, with their secrets, to another job."""
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        admin = with_local_token(RestClient(node.rest_address, 30))
        for job in (
            {"name": "open", "command": ["true"]},
            {"name": "closed", "command": ["true"], "authorized_groups": ["ops"]},
            {"name": "flow", "steps": [{"name": "a", "job": "closed"}]},
        ):
            admin.call("POST", "/api/v1/jobs", body=job)
        admin.token = admin.call("POST", f"{ACCESS}/init", body={"user": "ada"})["token"]
        admin.call("PUT", ACCESS, body={"is_on": True})
        eve = RestClient(node.rest_address, 30)
        eve.token = admin.call("POST", f"{ACCESS}/tokens", body={"name": "eve"})["token"]
        admin.call("PUT", f"{ACCESS}/grants", query={"role": "edit", "user": "eve"})

        def deny(method: str, path: str, body: object = None) -> None:
            with pytest.raises(Denied, match="eve may not run job closed: only members of ops"):
                eve.call(method, path, body=body)

        for kind, fields in (("schedules", {"cron": "0 0 29 2 *"}), ("triggers", {})):
            for name in ("closed", "flow"):
                path, creation = f"/api/v1/{kind}/{name}", {"name": name, "job": name, **fields}
                deny("POST", f"/api/v1/{kind}", creation)
                admin.call("POST", f"/api/v1/{kind}", body=creation)
                deny("PUT", path, {"job": "open"})
                deny("PUT", path, {"arguments": {}})
                eve.call("POST", f"{path}/pause")
                deny("POST", f"{path}/resume")
                admin.call("POST", f"{path}/resume")
                admin.call("PUT", path, body={"job": "open"})
                deny("PUT", path, {"job": name})
                admin.call("PUT", path, body={"job": name})
                assert eve.call("DELETE", path)["deleted"]
