// What a terminal shows: characters on a grid, moved by the escape sequences that programs send. No elements here.

import { Parser } from "./escapes.js";

const PLAIN = "";
const HISTORY_MAX = 1000;

export class Screen {
  #parser = new Parser();

  constructor(columns, rows) {
    [this.columns, this.rows] = [columns, rows];
    this.history = [];
    this.lines = Array.from({ length: rows }, () => this.#blank());
    [this.x, this.y, this.style, this.saved] = [0, 0, PLAIN, [0, 0]];
    [this.top, this.bottom] = [0, rows - 1];
    this.cursor = true;
    this.keys = "["; // what arrow keys begin with, after the escape
    this.answers = [];
    this.other = null; // the lines below a full-screen program
  }

  #blank() {
    return Array.from({ length: this.columns }, () => [" ", PLAIN]);
  }

  resize(columns, rows) {
    this.columns = columns;
    for (const line of this.lines) while (line.length < columns) line.push([" ", PLAIN]); // what is wider stays to be seen
    while (this.lines.length > rows) {
      if (this.y < this.lines.length - 1) this.lines.pop();
      else {
        this.history.push(this.lines.shift());
        this.y -= 1;
      }
    }
    while (this.lines.length < rows) this.lines.push(this.#blank());
    [this.rows, this.top, this.bottom, this.x] = [rows, 0, rows - 1, Math.min(this.x, columns - 1)];
  }

  write(text) {
    for (const piece of this.#parser.take(text)) {
      if (piece.command) this.#command(piece);
      else if (piece.escape) this.#single(piece.escape);
      else this.#put(piece.character);
    }
  }

  #put(character) {
    if (character === "\n" || character === "\v" || character === "\f") return this.#down();
    if (character === "\r") this.x = 0;
    else if (character === "\b") this.x = Math.max(0, Math.min(this.x, this.columns) - 1);
    else if (character === "\t") this.x = Math.min(this.columns - 1, (Math.floor(this.x / 8) + 1) * 8);
    else if (character >= " " && character !== "\x7f") {
      if (this.x >= this.columns) {
        this.x = 0;
        this.#down();
      }
      this.lines[this.y][this.x] = [character, this.style];
      this.x += 1;
    }
    return undefined;
  }

  #down() {
    if (this.y !== this.bottom) {
      this.y = Math.min(this.y + 1, this.rows - 1);
      return;
    }
    const [gone] = this.lines.splice(this.top, 1);
    if (this.top === 0 && !this.other) this.history.push(gone);
    if (this.history.length > HISTORY_MAX) this.history.shift();
    this.lines.splice(this.bottom, 0, this.#blank());
  }

  #up() {
    if (this.y !== this.top) this.y = Math.max(0, this.y - 1);
    else this.#insert(1);
  }

  #insert(count) {
    for (let at = 0; at < Math.min(count, this.rows); at++) {
      this.lines.splice(this.bottom, 1);
      this.lines.splice(this.y, 0, this.#blank());
    }
  }

  #remove(count) {
    for (let at = 0; at < Math.min(count, this.rows); at++) {
      this.lines.splice(this.y, 1);
      this.lines.splice(this.bottom, 0, this.#blank());
    }
  }

  #single(which) {
    if (which === "7") this.saved = [this.x, this.y];
    else if (which === "8") [this.x, this.y] = this.saved;
    else if (which === "M") this.#up();
    else if (which === "D") this.#down();
    else if (which === "E") [this.x] = [0, this.#down()];
    else if (which === "c") Object.assign(this, new Screen(this.columns, this.rows));
  }

  #erase(line, from, to) {
    for (let at = from; at < (to >= this.columns ? line.length : to); at++) line[at] = [" ", PLAIN];
  }

  #command({ mark, parameters, command }) {
    const numbers = parameters.map(([number]) => number);
    const [first] = numbers;
    const count = Math.min(first || 1, 1000);
    const line = this.lines[this.y];
    const column = Math.min(this.x, this.columns - 1);
    const clamp = (value, most) => Math.max(0, Math.min(value, most));
    if (mark) {
      if (mark === "?" && (command === "h" || command === "l"))
        for (const each of numbers) this.#mode(each, command === "h");
      return;
    }
    switch (command) {
      case "A":
        this.y = clamp(this.y - count, this.rows - 1);
        break;
      case "B":
      case "e":
        this.y = clamp(this.y + count, this.rows - 1);
        break;
      case "C":
      case "a":
        this.x = clamp(column + count, this.columns - 1);
        break;
      case "D":
        this.x = clamp(column - count, this.columns - 1);
        break;
      case "G":
      case "`":
        this.x = clamp(count - 1, this.columns - 1);
        break;
      case "d":
        this.y = clamp(count - 1, this.rows - 1);
        break;
      case "H":
      case "f":
        [this.y, this.x] = [clamp(count - 1, this.rows - 1), clamp((numbers[1] || 1) - 1, this.columns - 1)];
        break;
      case "J":
        if (first !== 1) this.#erase(line, first ? 0 : column, this.columns);
        else this.#erase(line, 0, column + 1);
        this.lines.forEach((each, at) => {
          if (first === 2 || first === 3 || (first === 1 ? at < this.y : at > this.y))
            this.#erase(each, 0, this.columns);
        });
        break;
      case "K":
        this.#erase(line, first ? 0 : column, first === 1 ? column + 1 : this.columns);
        break;
      case "X":
        this.#erase(line, column, column + count);
        break;
      case "P":
        line.splice(column, count);
        while (line.length < this.columns) line.push([" ", PLAIN]);
        break;
      case "@":
        line.splice(column, 0, ...Array.from({ length: Math.min(count, this.columns) }, () => [" ", PLAIN]));
        line.length = this.columns;
        break;
      case "L":
        this.#insert(count);
        break;
      case "M":
        this.#remove(count);
        break;
      case "r":
        [this.top, this.bottom] = [
          clamp(count - 1, this.rows - 1),
          clamp((numbers[1] || this.rows) - 1, this.rows - 1),
        ];
        [this.x, this.y] = [0, 0];
        break;
      case "s":
        this.saved = [this.x, this.y];
        break;
      case "u":
        [this.x, this.y] = this.saved;
        break;
      case "n":
        if (first === 6) this.answers.push(`\x1b[${this.y + 1};${column + 1}R`);
        break;
      case "m":
        this.#select(parameters);
        break;
      default: // programs can do without the rest
    }
  }

  #mode(number, on) {
    if (number === 25) this.cursor = on;
    else if (number === 1) this.keys = on ? "O" : "[";
    else if (number === 1049 && on !== Boolean(this.other)) {
      const under = this.other;
      this.other = on ? [this.lines, this.x, this.y] : null;
      [this.lines, this.x, this.y] = on ? [Array.from({ length: this.rows }, () => this.#blank()), 0, 0] : under;
      this.resize(this.columns, this.rows);
    }
  }

  /** The arguments of a color follow 38, 48 or 58, after colons or as further parameters: 5 and an index, or 2 and RGB. */
  #select(parameters) {
    const rest = [...parameters];
    while (rest.length) {
      const [number, ...joined] = rest.shift();
      if (![38, 48, 58].includes(number)) {
        this.#paint(number);
        continue;
      }
      const [kind, index] = joined.length ? joined : rest.splice(0, { 5: 2, 2: 4 }[rest[0]?.[0]] ?? 1).flat();
      // The screen has only the eight basic colors.
      if (number === 38) this.#paint(kind === 5 && index < 16 ? 30 + (index % 8) : 39);
    }
  }

  #paint(number) {
    const kept = this.style.split(" ").filter(Boolean);
    const without = (start) => kept.filter((name) => !name.startsWith(start));
    if (number === 0) this.style = PLAIN;
    else if (number === 1) this.style = [...without("bold"), "bold"].join(" ");
    else if (number === 7) this.style = [...without("turned"), "turned"].join(" ");
    else if (number === 22) this.style = without("bold").join(" ");
    else if (number === 27) this.style = without("turned").join(" ");
    else if ((number >= 30 && number <= 37) || (number >= 90 && number <= 97)) {
      this.style = [...without("ink"), `ink${number % 10}`].join(" ");
    } else if (number === 39) this.style = without("ink").join(" ");
  }
}
