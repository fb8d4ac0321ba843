// Asks for a token, if the node wants one.

import { asProblem, call } from "../api/client.js";
import { useToken } from "../api/session.js";
import { h } from "../lib/dom.js";
import { redraw } from "../lib/redraw.js";
import { field } from "../ui/fields.js";
import { notice } from "../ui/layout.js";
import { BRAND } from "./sidebar.js";

const form = { token: "" };
let refusal = "";

export function signIn() {
  /** @param {HTMLElement} element */
  const mounted = (element) => element.focus();
  return h(
    "main.sign-in.stack",
    {},
    h("div.brand", {}, BRAND),
    h(
      "form.card",
      { onsubmit },
      h("h1", {}, "Sign in"),
      field("Token", form, "token", {
        type: "password",
        required: true,
        pattern: "[ -~]+",
        autocomplete: "current-password",
        mounted,
        hint: "The read token lets you look. The write token also lets you act. This tab keeps the token until you close it.",
      }),
      refusal && h("div", { role: "alert" }, notice("bad", refusal)),
      h("button.primary", {}, "Sign in"),
    ),
  );
}

/** @param {Event} event */
async function onsubmit(event) {
  event.preventDefault();
  const token = form.token.trim();
  try {
    await call("GET /api/access", {}, { token });
    form.token = refusal = "";
    useToken(token);
  } catch (error) {
    const problem = asProblem(error);
    refusal = problem.status === 401 ? "The node does not know this token." : problem.message;
    redraw();
  }
}
