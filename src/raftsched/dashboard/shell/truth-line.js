// The truth line says how far the page can be trusted. On Nodes it adds the log entry and compares the digests.

import { members, status } from "../api/cluster.js";
import { live, toggleFrozen } from "../api/live.js";
import { may } from "../api/rights.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { href, route } from "../lib/route.js";
import { clock } from "../lib/time.js";

const DIFFER = "DIGESTS DIFFER";

export function truthLine() {
  const { data, problem, readMs } = status();
  const all = members();
  const tone =
    problem || data?.health !== "SERVING"
      ? "bad"
      : all.some(({ health }) => health === "UNREACHABLE")
        ? "warn"
        : "good";
  return h(
    "footer.truth",
    {},
    data
      ? h(
          "a.dot",
          { class: tone, href: href("nodes") },
          route().path === "nodes"
            ? `Node ${data.node} as of entry ${count(data.applied_index)} · ${confirmation(data, all)} · ${digests(all)}`
            : `Data from node ${data.node} · ${presence(data, all)}`,
        )
      : h("span", {}, "Connecting…"),
    h(
      "div.row",
      {},
      !may("PauseJob") && h("span.badge.plain", {}, "Read-only"),
      data &&
        h("span", { class: live.frozen && "badge warn" }, `${live.frozen ? "Frozen at" : "Updated"} ${clock(readMs)}`),
      h("button", { onclick: toggleFrozen }, live.frozen ? "Go live" : "Freeze"),
    ),
  );
}

/** @param {Api.GetStatusResponse} seen @param {ReturnType<typeof members>} all */
function presence(seen, all) {
  if (!seen.has_quorum) return "no quorum";
  if (digests(all) === DIFFER) return "THE NODES' DATA DIFFERS";
  return `${all.filter(({ connected }) => connected).length} of ${plural(all.length, "node")} connected`;
}

/** @param {Api.GetStatusResponse} seen @param {ReturnType<typeof members>} all */
function confirmation(seen, all) {
  if (!seen.has_quorum) return "no quorum";
  const voters = all.filter(({ role }) => role !== "LEARNER");
  const known = voters.filter(
    ({ id, own, match_index }) =>
      id === seen.node || Math.max(match_index, own?.commit_index ?? 0) >= seen.applied_index,
  ).length;
  // A node applies an entry only after a majority has stored it.
  const confirmed = Math.max(known, Math.floor(voters.length / 2) + 1);
  return `confirmed by ${confirmed < voters.length ? "at least " : ""}${confirmed} of ${voters.length}`;
}

/**
 * Digests can be compared only at the same entry, where busy nodes are rarely caught.
 * @param {ReturnType<typeof members>} all
 */
function digests(all) {
  const answers = all.flatMap(({ own }) => own ?? []);
  const groups = [...Map.groupBy(answers, ({ applied_index }) => applied_index).values()];
  const differ = groups.some((group) => group.some(({ state_digest }) => state_digest !== group[0].state_digest));
  if (differ || answers.some(({ health }) => health === "DIVERGED")) return DIFFER;
  const equal = Math.max(...groups.map(({ length }) => length));
  return equal > 1 ? `${equal === all.length ? "all" : equal} digests equal` : "no divergence reported";
}
