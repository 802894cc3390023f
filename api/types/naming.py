"""Docker's casing for JSON keys, from Python's names. A single function for every struct of the API."""

_WORDS = {
    "id": "ID",
    "ids": "IDs",
    "ip": "IP",
    "ips": "IPs",
    "ipv4": "IPv4",
    "ipv6": "IPv6",
    "ipam": "IPAM",
    "url": "URL",
    "cpus": "CPUs",
    "uts": "UTS",
    "pid": "PID",
    "ca": "CA",
    "cas": "CAs",
    "dns": "DNS",
    "tls": "TLS",
    "os": "OS",
    "kv": "KV",
}


def docker_name(name: str) -> str:
    """`nano_cpus` -> `NanoCPUs`, `ip_address` -> `IPAddress`. Fields with another spelling at Docker's name it
    themselves."""
    return "".join(_WORDS.get(word, word[:1].upper() + word[1:]) for word in name.split("_") if word)
