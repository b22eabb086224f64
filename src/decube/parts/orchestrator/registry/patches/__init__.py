"""The forms in which clients send changes of an object."""
