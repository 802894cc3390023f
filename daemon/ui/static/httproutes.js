// The HTTP routes of a service.

import { el, facts, section, table } from "./dom.js";
import { timeOf } from "./timeline.js";

export const routeLink = (url, text = url) =>
  /^https?:\/\/[^*]*$/.test(url)
    ? el("a", { href: url, target: "_blank", rel: "noreferrer" }, text)
    : el("span", null, text);

/** The routes of a service, its requests and its certificates. */
export function httpSection(route) {
  const date = (text) => (text ? timeOf(text) : "–");
  return section(
    "HTTP",
    facts([
      ...[route, ...(route.NamedRoutes ?? [])].map((each) => [
        each.Name ? `Route ${each.Name}` : "Routes",
        [
          each.Urls.map((url, at) => [at > 0 && ", ", routeLink(url)]),
          ` → port ${each.Port}${each.Options?.length ? ` (${each.Options.join(", ")})` : ""}`,
        ],
      ]),
      ["TLS", route.TLS],
      ["Requests", `${route.Requests}, of which ${route.Errors} with status 5xx`],
      ...(route.Unavailable ? [[route.HoldsRequests ? "Requests wait" : "Unavailable", route.Unavailable]] : []),
    ]),
    route.Certificates.length > 0 &&
      table(
        "Certificates",
        ["Host", "State", "Expires", "Next order", "Error"],
        route.Certificates.map((each) => [
          each.Host,
          each.State,
          date(each.NotAfter),
          date(each.RetryAt || each.RenewsAt),
          each.Error,
        ]),
      ),
  );
}
