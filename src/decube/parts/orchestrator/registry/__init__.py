"""The objects of the Kubernetes API: rules, storage and changes.

The API, the scheduler and the controllers write only through this package.
"""
