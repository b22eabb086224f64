"""An image's `VOLUME`s, and the volumes without a name of a Compose file."""
