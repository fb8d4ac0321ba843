/** Encodes reports as Ack and Fail messages. The columns of an Ack are written directly, for the reason in batch.ts. */

import { create, toBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { AckSchema, CompletedSchema, type ProgressReport, WorkerMessageSchema } from "../gen/raftsched/v1/worker_pb.js";
import type { Encoded } from "../values.js";
import type { Lease } from "./leases.js";
import type { Outcome } from "./shared.js";
import type { Outgoing } from "./stream.js";

/** The outcome of an attempt. Without a result or a failure, it is only a progress report. */
export interface Report extends Outcome {
  lease: Lease;
  progress?: ProgressReport;
  startedMs: number;
  endedMs: number;
}

/** Either all of the reports are failures, or none is. */
export function messageOf(sequence: bigint, reports: Report[]): Outgoing {
  const keyOf = ({ batch, executionId }: Lease) => ({ token: batch.token, executionId });
  const notes = reports
    .filter(({ progress }) => progress)
    .map(({ lease, progress }) => ({ ...keyOf(lease), progress }));
  if (reports[0]?.failure) {
    const failures = reports.map(({ lease, failure, startedMs, endedMs }) => ({
      ...keyOf(lease),
      ...failure,
      startedMs: BigInt(startedMs),
      endedMs: BigInt(endedMs),
    }));
    return { case: "fail", value: { sequence, failures, notes } };
  }
  const byBatch = new Map<Lease["batch"], Report[]>();
  for (const report of reports) {
    if (report.result) byBatch.get(report.lease.batch)?.push(report) ?? byBatch.set(report.lease.batch, [report]);
  }
  const writer = new BinaryWriter().tag(WorkerMessageSchema.field.ack.number, WireType.LengthDelimited).fork();
  writer.raw(toBinary(AckSchema, create(AckSchema, { sequence, notes })));
  for (const [{ token }, successes] of byBatch) {
    writer.tag(AckSchema.field.leases.number, WireType.LengthDelimited).bytes(completedOf(token, successes));
  }
  return writer.join().finish();
}

function completedOf(token: bigint, reports: Report[]): Uint8Array {
  const { field } = CompletedSchema;
  const writer = new BinaryWriter().tag(field.token.number, WireType.Bit64).fixed64(token);
  const write = ({ number }: { number: number }, data: Uint8Array) =>
    writer.tag(number, WireType.LengthDelimited).bytes(data);
  const ids = new DataView(new ArrayBuffer(8 * reports.length));
  reports.forEach(({ lease }, index) => {
    ids.setBigUint64(8 * index, lease.executionId, true);
  });
  write(field.executionIds, new Uint8Array(ids.buffer));
  write(field.startedMs, varints(reports.map(({ startedMs }) => startedMs)));
  write(field.endedMs, varints(reports.map(({ endedMs }) => endedMs)));
  if (reports.some(({ result }) => result?.encoding)) {
    const results = reports.map(({ result }) => result as Encoded);
    for (const { data } of results) write(field.results, data);
    write(field.resultEncodings, varints(results.map(({ encoding }) => encoding)));
  }
  return writer.finish();
}

/** Packs whole numbers from 0 to 2^53. */
function varints(values: number[]): Uint8Array {
  const packed = new Uint8Array(8 * values.length);
  let length = 0;
  for (let value of values) {
    for (; value >= 128; value = Math.floor(value / 128)) packed[length++] = value | 128;
    packed[length++] = value;
  }
  return packed.subarray(0, length);
}
