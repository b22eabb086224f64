"""The generated schema of the built-in kinds, and the decoders that use it."""
