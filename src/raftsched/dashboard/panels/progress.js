// Shows the latest progress that an execution's handler has reported.

import { meter } from "../charts/meter.js";
import { h } from "../lib/dom.js";
import { block, dataOf, visible } from "../ui/data.js";
import { card } from "../ui/layout.js";
import { appearance } from "../ui/status.js";
import { at } from "../ui/times.js";

/** @param {Api.Execution} run */
export function progress({ progress: reported, status }) {
  if (!reported) return undefined;
  const { value, total, message, attempt, report_time } = reported;
  const isCount = typeof value === "number";
  const text = typeof value === "string" ? value : dataOf(reported, "value")?.text;
  const count = isCount && [value, total].filter((one, place) => one || !place).map((one) => one.toLocaleString("en"));
  return card(
    "Progress",
    isCount && total > 0 && `${Math.floor((100 * value) / total)} %`,
    h(
      "div.stack.tight",
      {},
      count ? h("strong", {}, count.join(" of ")) : text && block(visible(text)),
      isCount && total > 0 && meter("Progress", value / total, appearance(status).tone),
      message && h("p", {}, visible(message)),
      h("p.detail", {}, attempt ? `Reported by attempt ${attempt}, ` : "Kept from the dead letter, ", at(report_time)),
    ),
  );
}
