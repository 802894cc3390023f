"""The proxy of the routing mesh, for connections with a PROXY protocol header."""
