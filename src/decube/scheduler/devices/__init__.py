"""Allocates devices to ResourceClaims, like `k8s.io/dynamic-resource-allocation/structured`.

    ResourceSlices -> inventory --.
                                   +-> allocator -> plugins/dynamic_resources -> claims -> writer
    ResourceClaims -> claims -----'

The design is in `docs/internals/design/0090-device-allocation.md`.
"""
