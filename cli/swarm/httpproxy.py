"""`shoal http`: the routes, certificates and settings of the swarm's HTTP proxy."""

import argparse
from collections.abc import Iterator, Sequence
from pathlib import Path

from api.client.responses import decode
from api.errors import InvalidArgument, NotSupported
from api.types.httpproxy import SET_PUBLIC_CA, HttpReport, HttpSettingsChange, InternalCa
from cli import output
from cli.output import make_printable
from cli.parser import Parser
from cli.swarm import accesslog
from cli.swarm.common import userfiles
from cli.swarm.common.connection import connect
from cli.swarm.status import route_lines


def main(words: Sequence[str]) -> str:
    parser = _build_parser()
    args = parser.parse(words)
    change = _settings_change_from_args(args)
    if (args.action == "set") == (change == HttpSettingsChange()):
        parser.error("set needs at least one setting" if args.action == "set" else "settings need the action set")
    if (args.action == "renew") == (args.name is None):
        parser.error("renew needs a host name" if args.name is None else "only renew takes a host name")
    if args.action != "logs" and (args.follow or args.tail is not None):
        parser.error("--follow and --tail need the action logs")
    with connect(args, changes=args.action in ("set", "renew")) as client:
        if args.action == "logs":
            accesslog.show(client, (), follow=args.follow, tail=args.tail, as_json=args.json)
            return ""
        if args.action == "ca":
            return client.post("/swarm/http/ca", InternalCa).certificate.rstrip()
        if args.action == "renew":
            client.request("POST", "/swarm/http/renew", host=args.name)
            return f"renewal of {args.name} requested; shoal http shows the result"
        if args.action == "set":
            client.request("POST", "/swarm/http/settings", change)
        content = client.request("GET", "/swarm/http")
    report = decode(content, HttpReport)
    if change.proxy_protocol and not report.proxy_protocol:
        raise NotSupported("--proxy-protocol was not set, because a manager runs a release without it: upgrade first")
    return output.as_json(content) if args.json else "\n".join(map(make_printable, _format_report(report)))


def _build_parser() -> Parser:
    parser = Parser(
        "http",
        "Show or configure the HTTP proxy for services with the label shoal.http.host.",
        ["", "set --acme-directory URL --accept-terms", "renew shop.example.com", "ca >ca.pem", "logs --tail 100"],
    )
    parser.add_argument(
        "action",
        nargs="?",
        default="show",
        choices=("show", "set", "renew", "ca", "logs"),
        help="show routes, certificates and proxies (default); set the options below; renew a certificate now; "
        "print the certificate of the internal CA; print the access logs of all services",
    )
    parser.add_argument("name", nargs="?", help="for renew: the host name")
    parser.add_argument("--acme-directory", metavar="URL", help="the directory of the ACME CA; '' for none")
    parser.add_argument("--accept-terms", action="store_true", default=None, help="accept that CA's terms of service")
    parser.add_argument("--acme-email", metavar="ADDRESS", help="the contact address of the ACME account")
    parser.add_argument("--acme-ca-file", metavar="FILE", help="trust these roots for the directory; '' for the host's")
    parser.add_argument("--http-port", type=int, metavar="PORT", help="80 in a new swarm")
    parser.add_argument("--https-port", type=int, metavar="PORT", help="443 in a new swarm")
    parser.add_argument(
        "--constraint", action="append", help="run the proxy only on these nodes; repeatable; '' for all nodes"
    )
    parser.add_argument(
        "--trusted-proxy",
        action="append",
        metavar="SUBNET",
        help="keep the X-Forwarded-* headers of these clients; repeatable; '' for none",
    )
    parser.add_argument(
        "--proxy-protocol",
        action="append",
        metavar="SUBNET",
        help="require the PROXY protocol from these load balancers; repeatable; '' for none",
    )
    parser.add_argument("--access-log", choices=("on", "off"), help="whether nodes log requests; on in a new swarm")
    parser.add_argument("-f", "--follow", action="store_true", help="for logs: keep printing new requests")
    parser.add_argument("-n", "--tail", metavar="N", help="for logs: only the last N requests")
    parser.add_argument("--json", action="store_true", help="print the API's response")
    parser.add_target()
    return parser


def _settings_change_from_args(args: argparse.Namespace) -> HttpSettingsChange:
    try:
        roots = args.acme_ca_file and userfiles.read_text(Path(args.acme_ca_file))
    except OSError as error:
        raise InvalidArgument(f"cannot read {args.acme_ca_file}: {error.strerror}") from None
    return HttpSettingsChange(
        http_port=args.http_port,
        https_port=args.https_port,
        constraints=args.constraint and [make_printable(constraint) for constraint in args.constraint if constraint],
        trusted_proxies=args.trusted_proxy and [make_printable(subnet) for subnet in args.trusted_proxy if subnet],
        proxy_protocol=args.proxy_protocol and [make_printable(subnet) for subnet in args.proxy_protocol if subnet],
        acme_directory=args.acme_directory and make_printable(args.acme_directory),
        acme_accept_terms=args.accept_terms,
        acme_email=args.acme_email and make_printable(args.acme_email),
        acme_ca_certificate=roots,
        access_log=None if args.access_log is None else args.access_log == "on",
    )


def _format_report(report: HttpReport) -> Iterator[str]:
    yield f"Ports:    {report.http_port} (HTTP), {report.https_port} (HTTPS)"
    yield f"Nodes:    {', '.join(report.constraints) or 'all'}"
    if report.trusted_proxies:
        yield f"Trusted:  {', '.join(report.trusted_proxies)}"
    if report.proxy_protocol:
        yield f"PROXY:    required from {', '.join(report.proxy_protocol)}"
    if not report.access_log:
        yield "Log:      off"
    if not report.acme_directory:
        yield f"ACME:     no directory. For Let's Encrypt, run {SET_PUBLIC_CA}"
    elif not report.acme_terms_accepted:
        hint = "accept its terms of service with shoal http set --accept-terms"
        yield f"ACME:     {report.acme_directory}; {hint}"
    else:
        yield f"ACME:     {report.acme_directory}" + (f" ({report.acme_email})" if report.acme_email else "")
    if not report.routes:
        yield "Routes:   none; no service has the label shoal.http.host, so no proxy runs"
    for state in ("running", "unknown"):
        if nodes := [proxy.node for proxy in report.proxies if proxy.state == state]:
            yield f"{state.capitalize()}:  {', '.join(nodes)}"
    yield from (f"Failed:   {proxy.node}: {proxy.error}" for proxy in report.proxies if proxy.error)
    for route in report.routes:
        yield from ("", route.service, *(f"  {line}" for line in route_lines(route)))
