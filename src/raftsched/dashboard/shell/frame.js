// The layout around every page: the navigation, the status line, and a notice if the node is down or has changed.

import { checkFailover, isOutOfContact, status } from "../api/cluster.js";
import { session } from "../api/session.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { route } from "../lib/route.js";
import { clock } from "../lib/time.js";
import { dialog } from "../ui/dialog.js";
import { notice } from "../ui/layout.js";
import { appearance } from "../ui/status.js";
import { toast } from "../ui/toast.js";
import { currentPage } from "./routes.js";
import { sidebar } from "./sidebar.js";
import { statusLine } from "./status-line.js";

export function frame() {
  checkFailover();
  return h(
    "div.shell",
    {},
    h("button.bypass.unseen", { onclick: () => document.querySelector("main")?.focus() }, "Skip to content"),
    sidebar(),
    h("main.stack", { key: route().path, tabindex: -1 }, connection(), currentPage()),
    statusLine(),
    dialog(),
    toast(),
  );
}

function connection() {
  const { data, problem, readMs } = status();
  /** @param {import("../lib/dom.js").Child} message */
  const alert = (message) => h("div", { role: "alert" }, message);
  if (data && isOutOfContact()) {
    const title = problem ? sentence(problem.message) : `Node ${data.node} does not respond.`;
    return alert(notice("bad", title, `This page shows data from ${clock(readMs)}, and keeps trying.`));
  }
  if (data && data.health !== "SERVING") {
    const title = `Node ${data.node} is not serving: ${appearance(data.health).label.toLowerCase()}.`;
    return alert(notice("bad", title, "Its data may be out of date, and changes may fail."));
  }
  if (!session.previousUrl) return undefined;
  const onclick = () => {
    session.previousUrl = "";
    redraw();
  };
  return alert(
    notice(
      "busy",
      `The node at ${new URL(session.previousUrl).host} stopped serving.`,
      `This page continues with ${new URL(session.url).host}.`,
      h("button", { onclick }, "Dismiss"),
    ),
  );
}
