// Open and resolved alerts, the rules that raise them, and the channels that deliver them.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { listed, words } from "../lib/format.js";
import { route } from "../lib/route.js";
import { duration, durationMs, ms } from "../lib/time.js";
import { alertNotice } from "../panels/health.js";
import { card, columns, empty, heading, link, NOTHING, notice, prose } from "../ui/layout.js";
import { loaded, paged } from "../ui/loaded.js";
import { inNamespace } from "../ui/names.js";
import { badge } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";
import { ago } from "../ui/times.js";

const RARELY = { everyMs: 9000 };

export function alertsPage() {
  const open = read("GET /api/alerts", { cursor: route().query.cursor, limit: 25 });
  return [
    heading("Alerts", { detail: "The cluster's alarms, and jobs that breach a rule" }),
    paged(open, notice("good", "No open alerts"), (alerts) => h("div.stack.tight", {}, alerts.map(alertNotice))),
    card(
      "Recently resolved",
      undefined,
      loaded(read("GET /api/alerts", { resolved: true, limit: 10 }, RARELY), ({ items }) => resolved(items)),
    ),
    columns(
      card(
        "Rules",
        undefined,
        loaded(read("GET /api/alert-rules", { limit: 1000 }, RARELY), ({ items }) => rules(items)),
      ),
      card(
        "Channels",
        undefined,
        loaded(read("GET /api/alert-channels", { limit: 100 }, RARELY), ({ items }) => channels(items)),
      ),
    ),
  ];
}

/** @param {Api.Alert[]} alerts */
function resolved(alerts) {
  if (!alerts.length) return h("p.muted", {}, "None yet.");
  return table(alerts, ({ id }) => id, [
    ["Alert", ({ message, job_id }) => (job_id ? link(message, `jobs/${job_id}`) : message)],
    [
      "Resolved",
      ({ raise_time, resolve_time }) =>
        twoLines(ago(resolve_time), [
          "after ",
          h("span.unbroken", {}, duration(ms(resolve_time ?? 0) - ms(raise_time ?? 0))),
        ]),
      "number",
    ],
  ]);
}

/** @param {Api.AlertRule[]} all */
function rules(all) {
  if (!all.length) return empty("No rules", prose("`raftsched alert` sets rules for late, silent or failing jobs."));
  return table(all, ({ namespace, name }) => `${namespace} ${name}`, [
    [
      "Rule",
      (rule) =>
        twoLines(
          inNamespace(rule.namespace, rule.name),
          `notifies ${rule.channels.length ? listed(rule.channels) : "nobody"}`,
        ),
    ],
    [
      "Condition",
      (rule) =>
        twoLines(
          [words(rule.kind ?? ""), rule.threshold && `, ${duration(durationMs(rule.threshold))}`],
          watched(rule),
        ),
    ],
  ]);
}

/** @param {Api.AlertRule} rule */
function watched({ job_id, job_name, queue, handler, labels }) {
  const conditions = [
    ...Object.entries({ job: job_name || job_id, queue, handler }).filter(([, value]) => value),
    ...Object.entries(labels),
  ];
  return conditions.map((pair) => pair.join(" ")).join(", ") || "all jobs";
}

/** @param {Api.AlertChannel[]} all */
function channels(all) {
  if (!all.length) return empty("No channels", "Without a webhook or an e-mail address, nobody is notified.");
  return table(all, ({ name }) => name, [
    ["Channel", ({ name, url, email }) => twoLines(name, url || email)],
    ["Delivery", delivery],
  ]);
}

/** @param {Api.AlertChannel} channel */
function delivery({ name }) {
  const recent = read("GET /api/alert-channels/{name}/deliveries", { name, limit: 25 }, { everyMs: 30_000 }).data
    ?.items;
  // New messages may wait behind one that fails, and only that one has the reason.
  const last = recent?.find(({ attempts }) => attempts.length) ?? recent?.[0];
  if (!last) return NOTHING;
  const error = last.attempts.at(-1)?.error;
  return twoLines(badge(error && last.status === "PENDING" ? "RETRYING" : last.status), error || ago(last.create_time));
}
