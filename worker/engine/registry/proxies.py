"""Requests to the world outside, by the proxy of the daemon's environment (`HTTPS_PROXY`, `NO_PROXY`)."""

from __future__ import annotations

from typing import Any
from urllib.request import getproxies

import aiohttp
from yarl import URL

from worker.engine.registry.noproxy import excepted
from worker.engine.registry.urls import exact


class ExactRequest(aiohttp.ClientRequest):
    """For `request_class` of a session with `requote_redirect_url=False`: that hands on whatever a redirect says."""

    def __init__(self, method: str, url: URL, **settings: Any) -> None:
        try:
            address = exact(str(url))
        except ValueError as error:
            raise aiohttp.InvalidURL(str(url), str(error)) from None
        super().__init__(method, address, **settings)


class ProxiedRequest(ExactRequest):
    """For `request_class`, too. aiohttp's own `trust_env` also reads `~/.netrc`, and would send root's logins
    to every host that an image or a Dockerfile names."""

    def __init__(self, method: str, url: URL, **settings: Any) -> None:
        settings["proxy"] = _proxy(url)
        super().__init__(method, url, **settings)


def _proxy(url: URL) -> URL | None:
    """Also after a redirect, which may lead to a host without a proxy."""
    proxies = getproxies()
    text = proxies.get(url.scheme, "")
    if not text or excepted(url, proxies.get("no", "")):
        return None
    proxy = URL(text if "://" in text else f"http://{text}")
    return proxy if proxy.scheme == "http" else None
