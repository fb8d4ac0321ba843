// Turns what a handler has written for a terminal into lines of styled text, of which it keeps the first and the last.
// Colours become classes, and a carriage return starts its line again. Other control sequences stay in the text.

/** @typedef {{text: string, style: string}} Piece */
/**
 * `cost` estimates the work of displaying the line. A line with `omittedBytes` stands for a gap in the output.
 * @typedef {{number: number, pieces: Piece[], cost: number, omittedBytes?: number}} Line
 */

const ESC = "\x1b";
const TOKENS = new RegExp(`${ESC}\\[[0-9;:]{0,60}m|${ESC}\\[[012]?K|[\\r\\n${ESC}]|[^\\r\\n${ESC}]{1,500}`, "gu");
// The beginning of a sequence, whose rest may come with the next text.
const UNFINISHED = new RegExp(`${ESC}(\\[[0-9;:]{0,60})?$`);
// A short line costs about 1.
const HEAD_COST = 1000;
const TAIL_COST = 4000;
// A line that costs more is broken.
const LINE_COST = 50;
const HUES = ["grey", "red", "green", "yellow", "blue", "magenta", "cyan", ""];

const STYLES = new RegExp(`${ESC}\\[[0-9;:]{0,60}[mK]`, "g");

/**
 * Returns the lines of `text` that contain `wanted` in any case, each after its number, and their count.
 * @param {string} text @param {string} wanted
 */
export function matchingLines(text, wanted) {
  const [terminal, lowered] = [new Terminal(), wanted.toLowerCase()];
  let found = 0;
  for (const [at, line] of text.replace(STYLES, "").split("\n").entries()) {
    if (!line.toLowerCase().includes(lowered)) continue;
    terminal.write(`${ESC}[90m${at + 1}:${ESC}[0m ${line.replaceAll("\r", " ")}\n`);
    found++;
  }
  return { terminal, found };
}

export class Terminal {
  /** @type {Line[]} */
  head = [];
  /** @type {Line[]} */
  tail = [];
  // The number of lines that were dropped between `head` and `tail`, and the size of the gaps among them.
  dropped = 0;
  droppedGapBytes = 0;
  /** @type {Line} */
  current = { number: 0, pieces: [], cost: 1 };
  #headCost = 0;
  #tailCost = 0;
  #unfinished = "";
  #hasReturned = false;
  #hue = "";
  #isBold = false;

  /** @param {string} text may begin and end anywhere */
  write(text) {
    const all = this.#unfinished + text;
    this.#unfinished = all.slice(-64).match(UNFINISHED)?.[0] ?? "";
    for (const [token] of all.slice(0, all.length - this.#unfinished.length).matchAll(TOKENS)) {
      if (token === "\n") this.#endLine();
      else if (token === "\r") this.#hasReturned = true;
      else if (token === ESC || !token.startsWith(ESC)) this.#append(token);
      else if (token.endsWith("m")) this.#setStyle(token.slice(2, -1));
    }
  }

  /** @param {number} omittedBytes */
  markGap(omittedBytes) {
    if (this.current.pieces.length) this.#endLine();
    this.current.omittedBytes = omittedBytes;
    this.#endLine();
    this.#unfinished = "";
    this.#setStyle("0");
  }

  get isEmpty() {
    return !this.current.number && !this.current.pieces.length;
  }

  /** @param {string} text */
  #append(text) {
    if (this.#hasReturned) this.current = { number: this.current.number, pieces: [], cost: 1 };
    else if (this.current.cost > LINE_COST) this.#endLine();
    this.#hasReturned = false;
    const style = `${this.#hue} ${this.#isBold ? "bold" : ""}`.trim();
    const last = this.current.pieces.at(-1);
    if (last?.style === style) last.text += text;
    else this.current.pieces.push({ text, style });
    this.current.cost += text.length / 200 + (last && last.style !== style ? 0.5 : 0);
  }

  #endLine() {
    const line = this.current;
    this.current = { number: line.number + 1, pieces: [], cost: 1 };
    if (this.#headCost < HEAD_COST) {
      this.head.push(line);
      this.#headCost += line.cost;
      return;
    }
    this.tail.push(line);
    this.#tailCost += line.cost;
    while (this.#tailCost > TAIL_COST) {
      const { cost, omittedBytes } = this.tail.shift() ?? line;
      this.#tailCost -= cost;
      if (omittedBytes) this.droppedGapBytes += omittedBytes;
      else this.dropped++;
    }
  }

  /**
   * Every colour becomes one of a few hues, and backgrounds are ignored, so that any text is readable in both themes.
   * @param {string} parameters
   */
  #setStyle(parameters) {
    const codes = parameters.split(";").map(Number);
    while (codes.length) {
      const code = codes.shift() ?? 0;
      if (code === 0 || code === 39) this.#hue = "";
      if (code === 0 || code === 1 || code === 22) this.#isBold = code === 1;
      if ((code >= 30 && code <= 37) || (code >= 90 && code <= 97)) this.#hue = HUES[code % 10];
      if (code !== 38 && code !== 48) continue;
      const colour = codes.splice(0, codes.shift() === 2 ? 3 : 1);
      if (code === 38) this.#hue = hueOf(colour);
    }
  }
}

/** @param {number[]} colour red, green and blue, or one index into the palette of 256 colours */
function hueOf(colour) {
  const [index] = colour;
  if (colour.length === 1 && index < 16) return HUES[index % 8];
  if (colour.length === 1 && index >= 232) return "grey";
  const channels = colour.length === 1 ? [36, 6, 1].map((step) => Math.floor((index - 16) / step) % 6) : colour;
  const middle = (Math.max(...channels) + Math.min(...channels)) / 2;
  return HUES[channels.reduce((hue, channel, at) => hue + (channel > middle ? 2 ** at : 0), 0)] ?? "";
}
