"""The managers as a cluster: bootstrap, Raft membership and keys, node roles, and the CA's records."""
