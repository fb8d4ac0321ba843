/** Encodes reports as Ack and Fail messages. They are written directly, for the reason in batch.ts. */

import { create, toBinary } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";
import type { FailureReport } from "../failures.js";
import {
  AckSchema,
  CompletedSchema,
  FailSchema,
  FailureSchema,
  NoteSchema,
  WorkerMessageSchema,
} from "../gen/raftsched/v1/worker_pb.js";
import type { Lease } from "./held.js";
import { Writer } from "./writer.js";

/** The outcome of an attempt. An ended lease is its own report. With `isInterim`, it has only progress or output. */
export type Report = Readonly<Lease> & { isInterim?: true };

const writer = new Writer();

/** The approximate size of a report's variable parts. */
export function sizeOf({ batch, index, result, failure, progress, note }: Report): number {
  const outcome = result?.data.length ?? failure?.error.length ?? batch.states.resultSize(index);
  const output = note ? Buffer.byteLength(note.outputHead ?? "") + Buffer.byteLength(note.output ?? "") : 0;
  return outcome + output + (progress ? progress.value.length + progress.message.length : 0);
}

/** Either all of the reports are failures, or none is. */
export function messageOf(sequence: bigint, reports: Report[]): Buffer {
  const isFail = Boolean(reports[0]?.failure);
  const { field } = isFail ? FailSchema : AckSchema;
  writer.nested(WorkerMessageSchema.field[isFail ? "fail" : "ack"], () => {
    writer.tag(field.sequence, WireType.Varint).varint(Number(sequence));
    for (const { batch, key, progress, note } of reports.filter((report) => report.progress || report.note)) {
      writer.bytes(
        field.notes,
        toBinary(NoteSchema, create(NoteSchema, { token: batch.token, executionId: BigInt(key), progress, ...note })),
      );
    }
    if (isFail) for (const report of reports) writer.nested(FailSchema.field.failures, () => writeFailure(report));
    else
      for (const [batch, all] of byBatch(reports))
        writer.nested(AckSchema.field.leases, () => writeCompleted(batch, all));
  });
  return writer.finish();
}

function byBatch(reports: Report[]): Map<Lease["batch"], Report[]> {
  const outcomes = reports.filter(({ isInterim }) => !isInterim);
  return groupBy(outcomes, ({ batch }) => batch);
}

/** Like `Map.groupBy`, which Node.js 20 lacks. */
export function groupBy<Item, Key>(items: Item[], keyOf: (item: Item) => Key): Map<Key, Item[]> {
  const groups = new Map<Key, Item[]>();
  items.forEach((item) => {
    groups.get(keyOf(item))?.push(item) ?? groups.set(keyOf(item), [item]);
  });
  return groups;
}

function writeCompleted({ token, states }: Lease["batch"], reports: Report[]): void {
  const { field } = CompletedSchema;
  const column = (name: keyof typeof field, write: (report: Report) => void) =>
    writer.nested(field[name], () => reports.forEach(write));
  writer.tag(field.token, WireType.Bit64).fixed64(token);
  column("executionIds", ({ key }) => writer.fixed64(key));
  for (const name of ["startedMs", "endedMs"] as const) {
    const times = states[name];
    column(name, ({ index }) => writer.varint(times[index] as number));
  }
  const encodingOf = ({ result, index }: Report) => result?.encoding ?? states.resultEncoding(index);
  if (!reports.some(encodingOf)) return;
  column("resultEncodings", (report) => writer.varint(encodingOf(report)));
  reports.forEach(({ result, index }) => {
    writer.bytes(field.results, result?.data ?? states.resultData(index));
  });
}

function writeFailure({ batch, index, key, failure, isAwaited }: Report): void {
  const { field } = FailureSchema;
  const { error, errorClass = "", errorBases, permanent, snooze, retryAfterMs } = failure as FailureReport;
  writer.tag(field.token, WireType.Bit64).fixed64(batch.token);
  writer.tag(field.executionId, WireType.Bit64).fixed64(key);
  writer.tag(field.startedMs, WireType.Varint).varint(batch.states.startedMs[index] as number);
  // A stopped handler may still be running.
  writer.tag(field.endedMs, WireType.Varint).varint(batch.states.endedMs[index] || Date.now());
  writer.tag(field.permanent, WireType.Varint).varint(Number(permanent));
  writer.tag(field.snooze, WireType.Varint).varint(Number(snooze));
  writer.tag(field.retryAfterMs, WireType.Varint).varint(retryAfterMs);
  if (isAwaited) writer.tag(field.stillRuns, WireType.Varint).varint(1);
  writer.string(field.error, error);
  writer.string(field.errorClass, errorClass);
  for (const base of errorBases) writer.string(field.errorBases, base);
}
