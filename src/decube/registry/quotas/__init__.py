"""ResourceQuota: the usage of objects, and its enforcement when they are written."""
