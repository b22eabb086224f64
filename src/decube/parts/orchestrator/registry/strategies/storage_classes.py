"""StorageClasses, and the CSI drivers that they name."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import Data
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_CHOICES: Final = {
    "reclaimPolicy": ("Delete", "Retain"),
    "volumeBindingMode": ("Immediate", "WaitForFirstConsumer"),
}
"""The first one is the default."""
_GROUP_POLICIES: Final = ("File", "None", "ReadWriteOnceWithFSType")
_LIFECYCLES: Final = ("Persistent", "Ephemeral")


class StorageClasses(Data):
    """The rules of StorageClasses."""

    def set_defaults(self, item: Object) -> None:
        """Delete volumes with their claims, and make them at once."""
        for name, choices in _CHOICES.items():
            item.setdefault(name, choices[0])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the provisioner and the choices."""
        if not item["provisioner"]:
            causes.required("provisioner")
        elif fault := formats.qualified_name(item["provisioner"].lower()):
            causes.invalid("provisioner", item["provisioner"], fault)
        for name, choices in _CHOICES.items():
            if item[name] not in choices:
                causes.unsupported(name, item[name], choices)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that the existing volumes of a class still are what it describes."""
        before = {**before}
        self.set_defaults(before)
        for name in ("parameters", "provisioner", "reclaimPolicy"):
            if item.get(name) != before.get(name):
                causes.forbidden(name, f"updates to {name} are forbidden.")
        if item["volumeBindingMode"] != before["volumeBindingMode"]:
            causes.invalid("volumeBindingMode", item["volumeBindingMode"], IMMUTABLE)


class CsiDrivers(Data):
    """What a CSI driver needs from the cluster."""

    def set_defaults(self, item: Object) -> None:
        """Attach persistent volumes, and nothing else."""
        spec = item["spec"]
        spec.setdefault("attachRequired", True)
        spec.setdefault("fsGroupPolicy", _GROUP_POLICIES[-1])
        spec.setdefault("volumeLifecycleModes", [_LIFECYCLES[0]])
        for name in ("podInfoOnMount", "requiresRepublish", "seLinuxMount", "storageCapacity"):
            spec.setdefault(name, False)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the choices."""
        spec = item["spec"]
        if spec["fsGroupPolicy"] not in _GROUP_POLICIES:
            causes.unsupported("spec.fsGroupPolicy", spec["fsGroupPolicy"], _GROUP_POLICIES)
        for mode in spec["volumeLifecycleModes"]:
            if mode not in _LIFECYCLES:
                causes.unsupported("spec.volumeLifecycleModes", mode, _LIFECYCLES)
