"""ValidatingAdmissionPolicies and MutatingAdmissionPolicies: admission by CEL expressions."""
