// A shell in a container: keys go there, and what comes back is shown.

import { el } from "./dom.js";
import { visibleText } from "./logtext.js";
import { Screen } from "./screen.js";

const KEYS = {
  Enter: "\r",
  Backspace: "\x7f",
  Escape: "\x1b",
  Delete: "\x1b[3~",
  PageUp: "\x1b[5~",
  PageDown: "\x1b[6~",
  Insert: "\x1b[2~",
};
const ARROWS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F" };

/** `place`: `containers/ID` or `tasks/ID`. */
export function terminal(place) {
  let screen = new Screen(80, 24);
  const view = el("pre.screen", { "aria-hidden": "true" });
  // Phones show their keyboard for something to write in; Tab belongs to the shell, so Shift+Tab leaves for the frame, from
  // which both ways are open.
  const input = el("textarea.keys", {
    "aria-label": "Terminal: press Shift+Tab to leave",
    tabindex: -1,
    autocapitalize: "off",
    autocomplete: "off",
    spellcheck: "false",
    rows: 1,
  });
  const heard = el("div.hidden", { role: "log" });
  const element = el(
    "div.terminal",
    {
      tabindex: 0,
      role: "group",
      "aria-label": "Terminal: press Enter to type",
      click: () => !String(getSelection()) && input.focus(),
      keydown: (event) => {
        if (event.target !== element || event.key !== "Enter") return;
        event.preventDefault();
        input.focus();
      },
    },
    view,
    input,
    heard,
  );
  const [encoder, decoder] = [new TextEncoder(), new TextDecoder()];
  let [socket, due] = [null, false];
  const send = (text) => socket?.readyState === WebSocket.OPEN && socket.send(encoder.encode(text));

  function draw() {
    due = false;
    const atEnd = view.scrollHeight - view.scrollTop - view.clientHeight < 30;
    const rows = [...screen.history, ...screen.lines];
    const cursorRow = screen.history.length + screen.y;
    view.replaceChildren(
      ...rows.flatMap((line, at) => [...runs(line, at === cursorRow && screen.cursor ? screen.x : -1), "\n"]),
    );
    if (atEnd) view.scrollTop = view.scrollHeight;
  }
  function later() {
    if (!due) requestAnimationFrame(draw);
    due = true;
  }

  /** As wide as there is room; the shell begins once that is known. */
  function fit() {
    const probe = el("span", null, "0".repeat(10));
    view.append(probe);
    const { width } = probe.getBoundingClientRect();
    probe.remove();
    if (!width) return;
    const columns = Math.max(20, Math.floor((view.clientWidth - 16) / (width / 10)));
    if (!socket) screen = new Screen(columns, screen.rows);
    else if (columns !== screen.columns) screen.resize(columns, screen.rows);
    const size = `${columns}x${screen.rows}`;
    if (!socket) connect(size);
    else if (socket.readyState === WebSocket.OPEN) socket.send(size);
    later();
  }
  const sizes = new ResizeObserver(fit);
  sizes.observe(view);

  function connect(size) {
    const address = new URL(`/terminal/${place}?size=${size}`, location.href);
    address.protocol = address.protocol.replace("http", "ws");
    address.hash = "";
    socket = new WebSocket(address);
    socket.binaryType = "arraybuffer";
    socket.addEventListener("message", ({ data }) => {
      const text = typeof data === "string" ? `\r\n${data}\r\n` : decoder.decode(data, { stream: true });
      screen.write(text);
      screen.answers.splice(0).forEach(send);
      heard.textContent = visibleText(text).slice(-500);
      later();
    });
    socket.addEventListener("close", () => {
      screen.write("\r\n[the shell has exited]\r\n");
      screen.cursor = false;
      input.disabled = true;
      later();
    });
  }
  input.addEventListener("keydown", (event) => {
    if (event.isComposing || event.metaKey || (event.ctrlKey && event.shiftKey)) return;
    if (event.key === "Tab" && event.shiftKey) {
      event.preventDefault();
      element.focus();
      return;
    }
    let text = KEYS[event.key] ?? (event.key === "Tab" ? "\t" : null);
    if (event.key in ARROWS) text = `\x1b${screen.keys}${ARROWS[event.key]}`;
    else if (event.ctrlKey && !event.altKey && /^[a-z@[\\\]^_]$/i.test(event.key)) {
      if (event.key === "c" && String(getSelection())) return; // copies
      if (event.key === "v") return; // pastes
      text = String.fromCharCode(event.key.toUpperCase().charCodeAt(0) & 31);
    }
    if (text === null) return;
    event.preventDefault();
    send(text);
  });
  input.addEventListener("input", (event) => {
    if (event.isComposing) return;
    send(input.value.replaceAll("\n", "\r"));
    input.value = "";
  });
  input.addEventListener("compositionend", () => {
    send(input.value);
    input.value = "";
  });
  return {
    element,
    focus: () => input.focus(),
    close: () => {
      sizes.disconnect();
      socket?.close();
    },
  };
}

/** Neighbours of one style as one element; the cursor by itself. */
function* runs(line, cursor) {
  let [text, style] = ["", null];
  const done = () => (style ? el("span", { class: style }, text) : text);
  for (let at = 0; at < line.length; at++) {
    const [character, own] = line[at];
    const now = at === cursor ? `${own} cursor`.trim() : own;
    if (now !== style && text) {
      yield done();
      text = "";
    }
    style = now;
    text += character;
  }
  if (text) yield done();
}
