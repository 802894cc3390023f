"""Addresses with a port, as text: `10.0.0.5:2377`, `[fd00::5]:2377`, `manager.example:2377`. Pure."""


def join_host_port(host: str, port: str | int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split(text: str, default_port: str = "") -> tuple[str, str]:
    """Host, without brackets, and port. An IPv6 address without brackets has no port."""
    if text.startswith("[") and text.endswith("]"):
        return text[1:-1], default_port
    if text.count(":") > 1 and not text.startswith("["):
        return text, default_port
    host, separator, port = text.rpartition(":")
    if not separator:
        return text, default_port
    return (host[1:-1] if host.startswith("[") and host.endswith("]") else host), port


def host_of(text: str) -> str:
    """Without brackets."""
    return split(text)[0]
