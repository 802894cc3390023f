"""The HTTP proxy of a node: HAProxy, configured from the routes on the ingress network (docs/design/http-proxy.md)."""
