// The buttons that stop and start a stack.

import { changeStack } from "./api.js";
import { el } from "./dom.js";
import { doing } from "./forms.js";
import { carryOut, planned } from "./operations.js";

export const isStarted = (services) => !services.some((service) => service.Stopped);

function stop(stack) {
  return planned(stack, {
    title: `Stop ${stack}`,
    verb: "Stop",
    note: "Its data, its counts and its history stay.",
    words: ["Stopping…", "Stopped.", "The stop did not succeed."],
    holds: (services) => services.some((service) => service.Stopped),
    plan: () => changeStack(stack, "plan-stop"),
    run: ({ Services }) => changeStack(stack, "stop", { Services }),
  });
}

function start(stack) {
  // No dialog takes the focus from the button, which is disabled and then hidden.
  document.getElementById("content").focus({ preventScroll: true });
  return carryOut(
    stack,
    ["Starting…", "Started.", "The start did not succeed."],
    () => changeStack(stack, "start"),
    isStarted,
  );
}

export function stopButtons(stack) {
  const stopping = el(
    "button",
    { type: "button", hidden: true, click: () => doing(stopping, () => stop(stack)) },
    "Stop…",
  );
  const starting = el(
    "button.primary",
    { type: "button", hidden: true, click: () => doing(starting, () => start(stack)) },
    "Start",
  );
  return {
    element: el("span.buttons", null, starting, stopping),
    show(services) {
      stopping.hidden = services.every((service) => service.Stopped);
      starting.hidden = !services.some((service) => service.Stopped);
    },
  };
}
