/** Turns what a handler writes into masked text. The result does not depend on where the single writes end. */

import { StringDecoder } from "node:string_decoder";
import { mask, maskUnfinished, unfinishedAt } from "../masking.js";

/** A large write is processed in pieces of this length, so that it is never copied whole. */
const PIECE_LENGTH = 8 << 10;

export class OutputWriter {
  /** Has the bytes of an incomplete character. */
  #decoder?: StringDecoder;
  /** The end of the text that may yet become a secret, or the first half of a surrogate pair. */
  #held = "";

  constructor(private readonly emit: (text: string) => void) {}

  write(data: string | Uint8Array): void {
    for (let at = 0; at < data.length; at += PIECE_LENGTH) {
      if (typeof data === "string") this.#add(this.#endBytes() + data.slice(at, at + PIECE_LENGTH));
      else {
        this.#decoder ??= new StringDecoder();
        this.#add(this.#decoder.write(data.subarray(at, at + PIECE_LENGTH) as Buffer));
      }
    }
  }

  end(): void {
    const rest = maskUnfinished(this.#held) + this.#endBytes();
    this.#held = "";
    if (rest) this.emit(rest);
  }

  #endBytes(): string {
    return this.#decoder?.end() ?? "";
  }

  #add(piece: string): void {
    const text = this.#held + piece;
    const endsInHalfPair = (text.charCodeAt(text.length - 1) & 0xfc00) === 0xd800;
    const cut = unfinishedAt(endsInHalfPair ? text.slice(0, -1) : text);
    this.#held = text.slice(cut);
    if (cut) this.emit(mask(text.slice(0, cut)));
  }
}
