"""Parameters in a form count like those in the query, as with dockerd.

Invariant: the form is moved into the request's URL before anything judges the request. So roles, grants, authorization
plugins, the audit log and other nodes see the parameters that the handler sees.
"""

import re
from urllib.parse import quote_from_bytes

from aiohttp import web
from yarl import URL

from api.errors import InvalidArgument
from api.server.authorization import JSON, STREAMED, content_type_of
from api.server.http import Route, query_text, read_body
from api.server.requestkeys import BODY

FORM = "application/x-www-form-urlencoded"
FORM_BYTES_MAX = 64 * 1024
"""As for a request line."""
_NO_FORM = re.compile(rb"^\s*[{\[]|\0")
"""JSON and archives: `curl -d` gives any body the type of a form."""
_AFTER_SEMICOLON = re.compile(r"(?:^|&)[\w.=-]*;([\w-]+)=")
"""After a number or a word. In JSON, a path or a sentence, a semicolon is a part of the value."""


async def merge_form(route: Route, request: web.Request) -> None:
    """Raises InvalidArgument."""
    if request.method == "POST" and content_type_of(request.headers) == FORM and not _takes_archive(route, request):
        # Handlers that take JSON find the body here, and refuse it for its type.
        body = request[BODY] = await _read_form(request)
        if body and not _NO_FORM.search(body):
            _prepend_to_query(request, quote_from_bytes(body, safe="%&=+;"))
        if _takes_archive(route, request):
            raise InvalidArgument("the body cannot be both a form and an archive: send the parameters in the URL")
    if hidden := _AFTER_SEMICOLON.search(request.rel_url.raw_query_string):
        # Some clients mean a separator. As a part of a value, it would hide the filter of a prune, for example.
        raise InvalidArgument(f"invalid semicolon separator in query before {hidden[1][:40]}: use & or %3B")


async def _read_form(request: web.Request) -> bytes:
    try:
        return await read_body(request, FORM_BYTES_MAX)
    except InvalidArgument as error:
        # A long body is most likely JSON, which has a much higher limit.
        raise InvalidArgument(f"invalid form: {error.message}. Send JSON with Content-Type: {JSON}") from None


def _takes_archive(route: Route, request: web.Request) -> bool:
    if route.path == "/images/create":
        return query_text(request, "fromSrc") == "-"
    if route.path == "/build":
        return not query_text(request, "remote")
    return (route.method, route.path) in STREAMED


def _prepend_to_query(request: web.Request, form: str) -> None:
    """Of a repeated parameter, the first value counts, and with dockerd that is the form's."""
    query = "&".join(filter(None, (form, request.rel_url.raw_query_string)))
    url = URL.build(path=request.rel_url.raw_path, query_string=query, encoded=True)
    # `request.clone` would make a second request, whose notes the server does not see.
    request._message = request._message._replace(path=url.raw_path_qs, url=url)
    request._rel_url = url
    for name in ("rel_url", "url", "raw_path", "path_qs", "query", "query_string"):
        request._cache.pop(name, None)
