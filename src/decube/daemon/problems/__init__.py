"""The problems of the server itself, which `decube doctor` also finds while it is down."""
