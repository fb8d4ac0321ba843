/** A protobuf writer for the hot path. Unlike the library's, it allocates nothing for a value, and needs no `bigint`. */

import { WireType } from "@bufbuild/protobuf/wire";

type Field = { readonly number: number };

/** The longest tag and varint together. */
const MAX_HEADER_BYTES = 16;

export class Writer {
  #bytes = Buffer.allocUnsafeSlow(64 << 10);
  #view = new DataView(this.#bytes.buffer);
  #length = 0;

  /** Returns a copy of what was written, and empties the writer. */
  finish(): Buffer {
    const written = Buffer.from(this.#bytes.subarray(0, this.#length));
    this.#length = 0;
    return written;
  }

  tag(field: Field, type: WireType): this {
    return this.varint((field.number << 3) | type);
  }

  /** Writes a whole number from 0 to 2^53. */
  varint(value: number): this {
    this.#reserve(MAX_HEADER_BYTES);
    const bytes = this.#bytes;
    let at = this.#length;
    let rest = value;
    for (; rest >= 128; rest = Math.floor(rest / 128)) bytes[at++] = rest | 128;
    bytes[at] = rest;
    this.#length = at + 1;
    return this;
  }

  /** Writes a `bigint`, or a whole number below 2^32. */
  fixed64(value: bigint | number): void {
    this.#reserve(8);
    if (typeof value === "bigint") this.#view.setBigUint64(this.#length, value, true);
    else {
      this.#view.setUint32(this.#length, value, true);
      this.#view.setUint32(this.#length + 4, 0);
    }
    this.#length += 8;
  }

  bytes(field: Field, data: Uint8Array): void {
    this.tag(field, WireType.LengthDelimited).varint(data.length).#reserve(data.length);
    this.#bytes.set(data, this.#length);
    this.#length += data.length;
  }

  string(field: Field, text: string): void {
    const size = Buffer.byteLength(text);
    this.tag(field, WireType.LengthDelimited).varint(size).#reserve(size);
    this.#length += this.#bytes.write(text, this.#length);
  }

  /** Writes a message or a packed column, whose content `write` writes. */
  nested(field: Field, write: () => void): void {
    // The content is written behind a gap, and moved once the size of its header is known.
    const header = this.#length;
    const start = header + MAX_HEADER_BYTES;
    this.#length = start;
    write();
    this.#reserve(MAX_HEADER_BYTES);
    const end = this.#length;
    this.#length = header;
    this.tag(field, WireType.LengthDelimited).varint(end - start);
    this.#bytes.copyWithin(this.#length, start, end);
    this.#length += end - start;
  }

  #reserve(size: number): void {
    if (this.#length + size <= this.#bytes.length) return;
    const larger = Buffer.allocUnsafeSlow(2 * (this.#length + size));
    larger.set(this.#bytes);
    this.#bytes = larger;
    this.#view = new DataView(larger.buffer);
  }
}
