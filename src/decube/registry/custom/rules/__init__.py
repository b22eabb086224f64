"""The CEL rules in `x-kubernetes-validations`: compiled with a CRD, evaluated on its objects."""
