"""The garbage collector: cascading deletion along owner references."""
