"""The managers' side of the HTTP proxy: routes, settings and certificates (docs/design/http-proxy.md)."""
