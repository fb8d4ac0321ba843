// The Alerts page: open and resolved alerts, the rules that raise them, and the channels that deliver them.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { listed, plural, words } from "../lib/format.js";
import { duration, durationMs, moment, ms } from "../lib/time.js";
import { alertGroups } from "../panels/alert-groups.js";
import { action } from "../ui/action.js";
import { card, columns, empty, heading, link, NOTHING, notice, prose } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { inNamespace } from "../ui/names.js";
import { badge } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";
import { ago } from "../ui/times.js";
import { showToast } from "../ui/toast.js";

const RARELY = { everyMs: 9000 };
const SHOWN_CHANNEL_ERRORS = 3;
// The defaults of AlertRule in alert.proto.
const DEFAULT_FAILURES = 3;
const DEFAULT_SKIP_REASONS = ["OVERLAP", "CATCH_UP", "START_DEADLINE", "UPSTREAM"];

export function alertsPage() {
  const open = read("GET /api/alerts", { limit: 1000 }, { all: true });
  const allChannels = read("GET /api/alert-channels", { limit: 1000 });
  const failing = allChannels.data?.items.filter(({ health }) => health?.error) ?? [];
  return [
    heading("Alerts", { detail: "The cluster's alarms, and jobs that breach a rule" }),
    failing.length > 0 && h("div.stack.tight", {}, channelNotices(failing)),
    loaded(open, ({ items }) =>
      items.length ? card("Open", plural(items.length, "alert"), alertGroups(items)) : notice("good", "No open alerts"),
    ),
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
        loaded(allChannels, ({ items }) => channels(items)),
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
    ["Condition", (rule) => twoLines(condition(rule), watched(rule))],
  ]);
}

/**
 * Describes what raises a rule's alert, with the defaults of the settings that the rule leaves out.
 * @param {Api.AlertRule} rule
 */
function condition({ kind, threshold, failures, skip_reasons }) {
  const reasons = (skip_reasons.length ? skip_reasons : DEFAULT_SKIP_REASONS).map((one) =>
    words(one ?? "").toLowerCase(),
  );
  return [
    words(kind ?? ""),
    threshold && `, ${duration(durationMs(threshold))}`,
    kind === "REPEATED_FAILURES" && `, ${failures || DEFAULT_FAILURES} in a row`,
    kind === "SKIPPED" && `, because of ${listed(reasons, "or")}`,
  ];
}

/**
 * Describes the jobs that a rule applies to.
 * @param {Api.AlertRule} rule
 */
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
    [
      "Channel",
      ({ name, url, email, cluster_alarms }) =>
        twoLines(name, [url || email, cluster_alarms && ", with the cluster's alarms"]),
    ],
    ["Delivery", delivery],
  ]);
}

/** @param {Api.AlertChannel} channel */
function delivery({ health }) {
  return health ? twoLines(badge(health.status), health.attempt_time && ago(health.attempt_time)) : NOTHING;
}

/** @param {Api.AlertChannel[]} failing */
function channelNotices(failing) {
  const more = failing.length - SHOWN_CHANNEL_ERRORS;
  return [
    failing.slice(0, SHOWN_CHANNEL_ERRORS).map(({ name, health }) => health && channelNotice(name, health)),
    more > 0 && h("p.muted", {}, `And ${plural(more, "other channel")}; see Channels below.`),
  ];
}

/** @param {string} name @param {Api.ChannelHealth} health */
function channelNotice(name, { status, error, since_time, retry_time }) {
  const since = since_time && ["First failure ", ago(since_time), ". "];
  const detail = [h("span.clamped", {}, error), since];
  if (status === "THROTTLED" && retry_time) {
    return notice("warn", `The channel ${name} is throttled`, [
      detail,
      `Its receiver has asked for no messages before ${moment(retry_time)}.`,
    ]);
  }
  async function sendTest() {
    await change("POST /api/alert-channels/{name}:test", { name });
    showToast("The test message is being sent.");
  }
  const isStopped = status === "STOPPED";
  return notice(
    "bad",
    `The channel ${name} is ${isStopped ? "stopped" : "failing"}`,
    [detail, isStopped ? "Delivery resumes when a test message succeeds." : "Delivery is being retried."],
    action("Send a test", "TestAlertChannel", sendTest, { about: `to ${name}` }),
  );
}
