"""The registry: every write of a Kubernetes object, like kube-apiserver's `genericregistry.Store`.

The API server, the scheduler and the controllers write only through `service.Registry`. A write is
decoded, defaulted, mutated by `admission/`, validated by its strategy in `strategies/` and again by
admission, and committed in one transaction by `storage/`. `cache/` serves the watches and listers.
"""
