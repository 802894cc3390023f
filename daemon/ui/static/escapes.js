// Divides a terminal's input into characters and control sequences, by the grammar of ECMA-48. No elements here.

const ESCAPE = "\x1b";
/** They begin a control string: DCS, SOS, OSC, PM and APC. */
const STRINGS = "PX]^_";
/** A longer sequence is ignored, so that it cannot fill the memory. */
const LENGTH_MAX = 256;

export class Parser {
  #state = "ground";
  #collected = "";

  /** Yields a `character`, which may be a control, an `escape` with its intermediate and final bytes, or a control
   * sequence's `command` with its private `mark` and its `parameters`. Each parameter is a list, because colons divide it
   * further. A sequence may be divided between two calls. */
  *take(text) {
    for (const character of text) {
      const found = this.#step(character);
      if (found) yield found;
    }
  }

  #enter(state) {
    [this.#state, this.#collected] = [state, ""];
  }

  #step(character) {
    if (character === ESCAPE) return this.#enter("escape"); // also the first half of a control string's terminator
    if (character === "\x18" || character === "\x1a") return this.#enter("ground"); // CAN and SUB cancel a sequence
    if (this.#state === "string") return character === "\x07" || character === "\x9c" ? this.#enter("ground") : null;
    if (character >= "\x7f" && character <= "\x9f") return null;
    if (this.#state === "ground" || character < " ") return { character };
    const [state, collected] = [this.#state, this.#collected];
    if (character < (state === "escape" ? "0" : "@")) {
      if (collected.length <= LENGTH_MAX) this.#collected += character;
      return null;
    }
    this.#enter("ground");
    if (character > "~") return { character }; // no sequence has it
    if (state === "control") return readControl(collected, character);
    if (!collected && character === "[") return this.#enter("control");
    if (!collected && STRINGS.includes(character)) return this.#enter("string");
    return { escape: collected + character };
  }
}

/** The screen knows no command with intermediate bytes. */
function readControl(collected, command) {
  const [, mark, text] = /^([<=>?]?)([\d;:]*)$/.exec(collected) ?? [];
  if (text === undefined || collected.length > LENGTH_MAX) return null;
  return { command, mark, parameters: text.split(";").map((parameter) => parameter.split(":").map(Number)) };
}
