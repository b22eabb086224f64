"""All controllers are in one list, have unique names, and run on one runtime."""

from __future__ import annotations

import inspect
import pkgutil
import re
from importlib import import_module
from pathlib import Path
from typing import Never

from tests.support.orchestrator.controllers import all_controllers
from tests.support.parts import PACKAGES_OF_PARTS
from tests.support.store.backends import embedded

from decube import controllers
from decube.controllers import api_server
from decube.controllers.manager import controller_names
from decube.controllers.runtime.controller import BaseController
from decube.controllers.volume_snapshots.kinds import SnapshotKinds
from decube.controllers.volume_snapshots.manager import new_snapshot_controllers
from decube.kube.kinds import PODS
from decube.registry.cache.watch_caches import WatchCacheManager


def defined_controllers() -> set[type]:
    """Return the controller classes in all modules of the package, except the runtime's."""
    modules = pkgutil.walk_packages(controllers.__path__, f"{controllers.__name__}.")
    return {
        member
        for module in modules
        for _, member in inspect.getmembers(import_module(module.name), inspect.isclass)
        if issubclass(member, BaseController) and ".runtime." not in member.__module__
    }


async def ask_nobody(*_: object) -> Never:
    raise NotImplementedError


async def test_each_controller_is_listed_once_under_its_own_name() -> None:
    """The name came from the kind, so four controllers were `persistentvolume-controller`."""
    async with embedded() as store:
        by_default = all_controllers(WatchCacheManager(store))
        listed = all_controllers(WatchCacheManager(store), pool=("192.0.2.1",))
    listed += new_snapshot_controllers(SnapshotKinds(PODS, PODS, PODS), ask_nobody)
    assert {type(controller) for controller in listed} == defined_controllers()
    assert len({controller.name for controller in listed}) == len(listed)
    optional = (
        controller for controller in by_default if type(controller) not in vars(api_server).values()
    )
    assert controller_names() == sorted(controller.name for controller in optional)
    for controller in listed:
        assert controller.name.endswith("-controller")
        assert type(controller).__name__.endswith("Controller")


def test_only_the_part_starts_controllers() -> None:
    """Four controllers had their own loops, and three were started outside the list."""
    root = Path(controllers.__path__[0]).parent
    sources = {
        str(path.relative_to(root)): path.read_text()
        for package in PACKAGES_OF_PARTS["orchestrator"]
        for path in (root / package).rglob("*.py")
    }

    def users_of(name: str) -> set[str]:
        return {path for path, source in sources.items() if re.search(rf"\b{name}\b", source)}

    runner = "controllers/runtime/runner.py"
    assert users_of("ReconcileLoop") == {runner}
    # These start when their feature is first used.
    on_demand = {"orchestrator/charts/activation.py", "controllers/volume_snapshots/activation.py"}
    assert users_of("run_controller") == {runner, *on_demand}
    assert users_of("controller_task_factories") == {runner, "orchestrator/leader.py"}
