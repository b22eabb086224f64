"""The registry: every write of a Kubernetes object, like kube-apiserver's `genericregistry.Store`.

The API server, the scheduler and the controllers write only through `service.Registry`. Each write
takes two stages:

    prepare   creation.py, updating.py,   decodes, defaults, admits (`admission/`) and validates
              deletion.py                 (`strategies/`); its result is in `prepared.py`
    commit    commit.py                   builds and sends the transaction; after a conflict,
                                          `conflicts.py` repeats both stages

`batches.py` runs the stages for many objects. `cache/` serves the watches and listers.
"""
