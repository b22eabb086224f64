"""ResourceQuotas: what all objects of a namespace use together."""
