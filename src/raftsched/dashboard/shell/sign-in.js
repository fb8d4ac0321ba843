// The sign-in page. It appears if the node requires a token, or if the user's role may not view the dashboard.

import { asProblem, call } from "../api/client.js";
import { reload } from "../api/readings.js";
import { session, useToken } from "../api/session.js";
import { h } from "../lib/dom.js";
import { redraw } from "../lib/redraw.js";
import { field } from "../ui/fields.js";
import { notice } from "../ui/layout.js";
import { BRAND } from "./sidebar.js";

const form = { token: "" };

/** @param {string} [deniedReason] why the current token or user may not view the dashboard */
export function signIn(deniedReason) {
  /** @param {HTMLElement} element */
  const mounted = (element) => element.focus();
  const refusal = session.refusal || deniedReason;
  return h(
    "main.sign-in.stack",
    {},
    h("div.brand", {}, BRAND),
    h(
      "form.card",
      { onsubmit, oninput },
      h("h1", {}, "Sign in"),
      field("Token", form, "token", {
        type: "password",
        required: true,
        pattern: " *[!-~][ -~]*",
        autocomplete: "current-password",
        mounted,
        hint: "An admin creates tokens with raftsched token create. This tab keeps the token until you close it.",
      }),
      refusal && h("div", { role: "alert" }, notice("bad", refusal)),
      h("button.primary", {}, "Sign in"),
    ),
  );
}

function oninput() {
  session.refusal = "";
  redraw();
}

/** @param {Event} event */
async function onsubmit(event) {
  event.preventDefault();
  const token = form.token;
  try {
    await call("GET /api/whoami", {}, { token });
    form.token = "";
    useToken(token);
    reload();
  } catch (error) {
    session.refusal = asProblem(error).message;
    redraw();
  }
}
