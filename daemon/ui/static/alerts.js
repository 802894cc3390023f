// Who is told of faults: receivers, silences, and the messages that were sent.

import { change, get, remove } from "./api.js";
import { el, fill, section, table } from "./dom.js";
import { doing } from "./forms.js";
import { closeAll, polled } from "./polling.js";
import { timeline, timeOf } from "./timeline.js";

const REFRESH_MS = 5000;
const DURATIONS = { 3600: "1 hour", 14400: "4 hours", 43200: "12 hours", 86400: "1 day", 604800: "7 days" };

export function alerts({ model, readOnly }) {
  const [receivers, faults, silences] = [
    el("div"),
    el("div", { click: clicked, tabindex: -1 }),
    el("div", { click: clicked, tabindex: -1 }),
  ];
  const sent = timeline({ kind: "alert" });
  const target = el("input", {
    type: "text",
    required: true,
    spellcheck: "false",
    autocomplete: "off",
    placeholder: "node, stack, service or all",
  });
  const span = el(
    "select",
    null,
    Object.entries(DURATIONS).map(([value, words]) => el("option", { value }, words)),
  );
  const comment = el("input", { type: "text", maxlength: 200 });
  const submit = el("button", null, "Silence");
  const form = el(
    "form.create",
    {
      submit: (event) => {
        event.preventDefault();
        doing(submit, async () => {
          await silence({ Target: target.value.trim(), Seconds: Number(span.value), Comment: comment.value });
          form.reset();
        });
      },
    },
    [
      ["Target", target],
      ["For", span],
      ["Comment", comment],
    ].map(([name, input]) => el("label", null, el("span", null, name), input)),
    submit,
  );
  let report = null;

  const poll = polled(receivers, REFRESH_MS, async (signal) => {
    report = await get("swarm/alerts", {}, signal);
    draw();
  });

  async function silence(body) {
    await change("swarm/alerts/silences", {}, body);
    poll.now();
  }

  function clicked({ target: button }) {
    const { silenced, ended } = button.dataset;
    if (!silenced && !ended) return;
    // The button is about to go. Without it, the keyboard would have to begin at the header again.
    (silenced ? faults : silences).focus({ preventScroll: true });
    if (silenced) doing(button, () => silence({ Target: silenced, Seconds: 3600 }));
    else doing(button, () => remove("swarm/alerts/silences", { target: ended }).then(poll.now));
  }

  function faultRow(fault) {
    const told = report.Receivers.filter((receiver) => receiver.Open.includes(fault.Key));
    const [check] = fault.Key.split("/");
    const own = fault.Name ? `${check}/${fault.Name}` : fault.Key;
    const names = ["all", own, fault.Key, check, fault.Name, model.services.get(fault.ID)?.Stack];
    const isSilenced = report.Silences.some((entry) => names.includes(entry.Target));
    return [
      el("td.long", null, fault.What),
      fault.Since ? timeOf(fault.Since) : "",
      told.map((receiver) => (receiver.Queued ? `${receiver.Name} (messages wait)` : receiver.Name)).join(", ") ||
        "nobody",
      isSilenced
        ? el("span.badge.warn", null, "silenced")
        : readOnly
          ? ""
          : el("button", { type: "button", "data-silenced": own }, "Silence for 1 hour"),
    ];
  }

  function draw() {
    if (!report) return;
    fill(
      receivers,
      table(
        "Receivers",
        ["Receiver", "Type", "State", "Waiting", "Last delivery"],
        report.Receivers.map((receiver) => [
          receiver.Name,
          receiver.Type,
          receiver.Error ? el("span.problem", null, `failing: ${receiver.Error}`) : "no error",
          String(receiver.Queued),
          receiver.LastDelivery ? timeOf(receiver.LastDelivery) : "none yet",
        ]),
        { empty: "Nobody is told of faults. Add a receiver with shoal alerts add NAME URL." },
      ),
      report.HeartbeatError
        ? el("p.problem", null, `The heartbeat is failing: ${report.HeartbeatError}`)
        : el(
            "p.quiet",
            null,
            report.HeartbeatSeconds
              ? `A heartbeat is sent every ${report.HeartbeatSeconds} s.`
              : "No heartbeat is set.",
          ),
    );
    fill(
      faults,
      table(
        "Faults",
        ["Fault", "Since", "Sent to", ""],
        model.wrong.filter((problem) => problem.Severity === "fault").map(faultRow),
      ),
    );
    fill(
      silences,
      table(
        "Silences",
        ["Target", "Until", "Comment", ""],
        report.Silences.map((entry) => [
          el("td.long", null, entry.Target),
          timeOf(entry.Until),
          entry.Comment,
          readOnly ? "" : el("button", { type: "button", "data-ended": entry.Target }, "End"),
        ]),
      ),
    );
  }

  return {
    title: "Alerts",
    update: draw,
    close: () => closeAll(poll, sent),
    element: el(
      "div.detail",
      null,
      el("div", null, el("p.path", null, el("a", { href: "#/" }, "Swarm"), " / Alerts"), el("h1", null, "Alerts")),
      section("Faults", faults),
      section("Receivers", receivers),
      section("Silences", silences, !readOnly && form),
      sent.element,
    ),
  };
}
