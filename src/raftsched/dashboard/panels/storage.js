// The size of the state, its budget, and the forecast for each node's disk.

import { read } from "../api/readings.js";
import { meter } from "../charts/meter.js";
import { h } from "../lib/dom.js";
import { size } from "../lib/format.js";
import { day, duration, durationMs, relative } from "../lib/time.js";
import { card, NOTHING, notice, prose } from "../ui/layout.js";
import { table, twoLines } from "../ui/table.js";

export function storageCard() {
  const { data } = read("GET /api/health", {});
  if (!data?.storage) return undefined;
  const problems = data.problems.filter(({ kind }) => kind === "DISK_FILLING" || kind === "SIZE_BUDGET");
  return [
    card(
      "Storage",
      h("span", {}, prose(data.storage.summary)),
      table(data.storage.disks, ({ node }) => node, [
        ["Disk", ({ node, disk_bytes }) => twoLines(`Node ${node}`, size(disk_bytes))],
        ["Used", (disk) => meter(`Disk of node ${disk.node}`, 1 - disk.room_bytes / disk.disk_bytes)],
        ["State", ({ state_bytes }) => size(state_bytes), "number"],
        ["Room", ({ room_bytes }) => size(room_bytes), "number"],
        [
          "Growth",
          ({ observed, growth_bytes_per_day }) =>
            observed
              ? twoLines(`${size(growth_bytes_per_day)} a day`, `over ${duration(durationMs(observed))}`)
              : "Not known yet",
        ],
        ["Full", ({ full_time }) => (full_time ? twoLines(relative(full_time), day(full_time)) : NOTHING)],
      ]),
    ),
    problems.map(({ severe, summary, next_step }) => notice(severe ? "bad" : "warn", prose(summary), prose(next_step))),
  ];
}
