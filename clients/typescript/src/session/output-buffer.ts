/** Holds both ends of an attempt's output (rule W56) in shared memory, so that it can be read while a handler blocks. */

const HEAD_BYTES = 16 << 10;
const TAIL_BYTES = 48 << 10;
/** The room beyond the tail lets a reader finish its copy while the writer continues. */
const RING_BYTES = 2 * TAIL_BYTES;
const READ_TRIES = 10;
const [OWNER, SIZE, RESERVED] = [0, 1, 2];
const COUNTERS_BYTES = 24;

/** Both ends of an output of `size` bytes, as whole characters. If nothing is omitted, `tail` has all of it. */
export interface OutputText {
  readonly head: Uint8Array;
  readonly tail: Uint8Array;
  readonly size: number;
}

/**
 * The handler thread writes, and reuses the buffer for another attempt when the handler has ended. The session thread
 * reads without a lock: it copies the text, and then checks that none of it has been overwritten.
 */
export class OutputBuffer {
  /** OWNER is the lease's serial number. The bytes from SIZE up to RESERVED are being written. */
  readonly #counters: BigInt64Array;
  /** The byte after the head shows whether the head ends inside a character. */
  readonly #head: Uint8Array;
  /** Has each recent byte at its offset modulo RING_BYTES. */
  readonly #ring: Uint8Array;

  constructor(readonly memory = new SharedArrayBuffer(COUNTERS_BYTES + RING_BYTES + HEAD_BYTES + 1)) {
    this.#counters = new BigInt64Array(memory, 0, 3);
    this.#ring = new Uint8Array(memory, COUNTERS_BYTES, RING_BYTES);
    this.#head = new Uint8Array(memory, COUNTERS_BYTES + RING_BYTES);
  }

  get size(): number {
    return this.#get(SIZE);
  }

  reset(serial: number): void {
    this.#set(OWNER, serial);
    this.#set(SIZE, 0);
    this.#set(RESERVED, 0);
  }

  /** Appends whole characters. */
  append(bytes: Uint8Array): void {
    const { size } = this;
    const end = size + bytes.length;
    this.#set(RESERVED, end);
    if (size < this.#head.length) this.#head.set(bytes.subarray(0, this.#head.length - size), size);
    for (let offset = size; offset < end; ) {
      const at = offset % RING_BYTES;
      const part = bytes.subarray(offset - size, offset - size + RING_BYTES - at);
      this.#ring.set(part, at);
      offset += part.length;
    }
    this.#set(SIZE, end);
  }

  /** Returns a copy, unless the buffer has passed to another lease, or the writer has overtaken every try. */
  read(serial: number): OutputText | undefined {
    for (let tries = 0; tries < READ_TRIES; tries++) {
      const { size } = this;
      const start = size > HEAD_BYTES + TAIL_BYTES ? size - TAIL_BYTES : 0;
      const head = this.#head.slice(0, start && boundary(this.#head, HEAD_BYTES, -1));
      const tail = new Uint8Array(size - start);
      const beforeWrap = this.#ring.subarray(start % RING_BYTES, (start % RING_BYTES) + tail.length);
      tail.set(beforeWrap);
      tail.set(this.#ring.subarray(0, tail.length - beforeWrap.length), beforeWrap.length);
      const isIntact = this.#get(RESERVED) - RING_BYTES <= start;
      if (this.#get(OWNER) !== serial) return undefined;
      if (isIntact) return { head, tail: tail.subarray(boundary(tail, 0, 1)), size };
    }
    return undefined;
  }

  /** Unlike a load or a store, these two operations keep their order with the copying both before and after them. */
  #get(counter: number): number {
    return Number(Atomics.add(this.#counters, counter, 0n));
  }

  #set(counter: number, value: number): void {
    Atomics.exchange(this.#counters, counter, BigInt(value));
  }
}

/** Returns the nearest position between two characters of UTF-8, in a direction. */
export function boundary(bytes: Uint8Array, position: number, direction: -1 | 1): number {
  let at = position;
  while (((bytes[at] ?? 0) & 0xc0) === 0x80) at += direction;
  return at;
}
