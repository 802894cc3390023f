"""Published ports on this host: allocation, mapping and the userland proxy."""
