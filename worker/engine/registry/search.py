"""Searching for images (v1.24 "Search images"): by the search of an index, or in a registry's catalog."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from yarl import URL

from api.errors import InvalidArgument, ShoalError, Upstream
from api.types.auth import AuthConfig
from api.types.image import SearchResult
from api.wire.filters import invalid_value_error
from worker.engine.files import limits
from worker.engine.images.reference import DEFAULT_DOMAIN, Reference, parse
from worker.engine.registry.client import Repository
from worker.engine.registry.config import Endpoint, RegistryConfig
from worker.engine.registry.decoding import decode_json
from worker.engine.registry.endpoints import list_endpoints
from worker.engine.registry.responses import RegistryError, small_body

LIMIT_MAX = 100
_INDEX = URL("https://index.docker.io")


class _Found(msgspec.Struct, kw_only=True):
    name: str
    description: str | None = ""
    is_official: bool = False
    is_automated: bool = False
    star_count: int = 0


class _Response(msgspec.Struct, kw_only=True):
    results: list[_Found] = []


class _Catalog(msgspec.Struct):
    repositories: list[Any] | None = None


def check_filters(filters: Mapping[str, Sequence[str]]) -> tuple[int, bool | None, bool | None]:
    """(least stars, is-automated, is-official). Raises InvalidArgument naming the filter."""
    stars = 0
    for value in filters.get("stars", ()):
        if not value.isdecimal():
            raise invalid_value_error("stars", value)
        stars = max(stars, int(value))
    return stars, _parse_bool(filters, "is-automated"), _parse_bool(filters, "is-official")


def _parse_bool(filters: Mapping[str, Sequence[str]], name: str) -> bool | None:
    parsed: bool | None = None
    for value in filters.get(name, ()):
        if value.lower() not in ("true", "false", "1", "0"):
            raise InvalidArgument(
                f"invalid filter '{name}=[{value}]'", legacy_message=f"Invalid filter '{name}={value}'"
            )
        parsed = value.lower() in ("true", "1")
    return parsed


async def search(
    term: str,
    limit: int,
    filters: Mapping[str, Sequence[str]],
    auth: AuthConfig | None,
    config: RegistryConfig,
) -> list[SearchResult]:
    """The index's responses for `term`; `host/term` asks the registry `host`.

    Raises: InvalidArgument (term, limit, filters), Upstream for an unreachable index.
    """
    if not term:
        raise InvalidArgument("term is missing: nothing to search for")
    if not 1 <= limit <= LIMIT_MAX:
        words = f"{limit} is outside the range of [1, {LIMIT_MAX}]"
        raise InvalidArgument(f"limit {words}", legacy_message=f"Limit {words}")
    stars, automated, official = check_filters(filters)
    host, slash, rest = term.partition("/")
    domain = host if slash and ("." in host or ":" in host or host == "localhost") else DEFAULT_DOMAIN
    if domain != DEFAULT_DOMAIN:
        parse(f"{domain}/x")  # an impossible host is the client's mistake
    results = await _search_registry(domain, rest if domain != DEFAULT_DOMAIN else term, limit, auth, config)
    return [
        SearchResult(
            name=one.name,
            description=one.description or "",
            is_official=one.is_official,
            is_automated=one.is_automated,
            star_count=one.star_count,
        )
        for one in results
        if one.star_count >= stars
        and (automated is None or one.is_automated is automated)
        and (official is None or one.is_official is official)
    ][:limit]


async def _search_registry(
    domain: str, term: str, limit: int, auth: AuthConfig | None, config: RegistryConfig
) -> Sequence[_Found]:
    refused: ShoalError = Upstream(f"no registry at {domain}")
    candidates = [Endpoint(_INDEX, certificates=config.certificates / DEFAULT_DOMAIN)]
    if domain != DEFAULT_DOMAIN:
        candidates = await list_endpoints(Reference(domain, ""), config)
    for endpoint in candidates:
        try:
            async with Repository(endpoint, "", auth, config) as session:
                try:
                    return await _search_index(session, term, limit)
                except RegistryError as error:
                    if error.status != 404 or domain == DEFAULT_DOMAIN:
                        raise
                    return await _search_catalog(session, domain, term)
        except ShoalError as error:
            refused = error
    raise refused


async def _search_index(session: Repository, term: str, limit: int) -> Sequence[_Found]:
    url = session.endpoint.base.with_path("/v1/search").with_query(q=term, n=str(limit))
    async with session.request("GET", url) as response:
        raw = await small_body(response, limits.MANIFEST_MAX, "search result")
    try:
        return decode_json(raw, _Response).results
    except msgspec.DecodeError as error:
        raise Upstream(f"{url}: the index gave no list of results: {error}") from error


async def _search_catalog(session: Repository, domain: str, term: str) -> Sequence[_Found]:
    """All repositories of a registry with the term in their name, page by page."""
    url: URL | None = session.endpoint.base.with_path("/v2/_catalog")
    results: list[_Found] = []
    for _ in range(limits.PAGES_MAX):
        if url is None or len(results) >= LIMIT_MAX:
            break
        async with session.request("GET", url, also=("registry:catalog:*",)) as response:
            try:
                names = decode_json(await small_body(response, limits.MANIFEST_MAX, "catalog"), _Catalog).repositories
            except msgspec.DecodeError as error:
                raise Upstream(f"{url}: the registry gave no list of repositories: {error}") from error
            results += [
                _Found(name=f"{domain}/{name}") for name in names or () if isinstance(name, str) and term in name
            ]
            link = response.links.get("next")
            url = response.url.join(URL(str(link["url"]))) if link else None
    return results
