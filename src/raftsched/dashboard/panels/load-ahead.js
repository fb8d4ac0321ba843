// Charts the number of runs that come due in each minute of the next hour.

import { ceiling, plot } from "../charts/plot.js";
import { h } from "../lib/dom.js";
import { count, plural, sum } from "../lib/format.js";
import { clock, MINUTE_MS, ms } from "../lib/time.js";
import { card } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";

/** @param {import("../api/readings.js").Reading<Api.GetLoadResponse>} load */
export function loadAhead(load) {
  return card(
    "Next hour",
    "runs due per minute",
    loaded(load, ({ minutes, estimated }) => {
      const startMs = ms(minutes[0].start_time ?? 0);
      /** @param {number} minute */
      const time = (minute) => clock(startMs + minute * MINUTE_MS);
      const dues = minutes.map(({ due }) => due);
      const peak = Math.max(...dues);
      const top = ceiling(peak);
      const width = 100 / dues.length;
      const bars = dues.map((due, minute) => {
        const height = due && Math.max(1.5, (due / top) * 100);
        return [
          h("rect.bar", { x: minute * width, y: 100 - height, width: width * 0.72, height }),
          h(
            "rect.slot",
            { x: minute * width, width, height: 100 },
            h("title", {}, `${time(minute)}: ${plural(due, "run")}`),
          ),
        ];
      });
      const total = `${estimated ? "About " : ""}${plural(sum(dues, Number), "run")}`;
      return [
        h(
          "p",
          {},
          peak
            ? [`${total}, with a peak of `, h("strong", {}, `${count(peak)} at ${time(dues.indexOf(peak))}`), "."]
            : "Nothing comes due.",
        ),
        plot(`${total} by minute`, top, [0, 20, 40, 60].map(time), bars),
      ];
    }),
  );
}
