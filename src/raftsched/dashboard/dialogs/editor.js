// The dialog that edits something stored, such as a job, a limit or a calendar. It never saves over values that its user
// has not seen: it reads them when it opens, and again before it saves. If they differ, it saves nothing, merges them
// with the user's edits, and reports the conflict. The user can then save again. A save names the etag that was read, so
// the node refuses it after a change in between.

import { asProblem, Problem } from "../api/client.js";
import { session } from "../api/session.js";
import { daysOf } from "../lib/days.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { drawNow } from "../lib/redraw.js";
import { openDialog } from "../ui/dialog.js";
import { facts, notice } from "../ui/layout.js";

/** @typedef {Record<string, string>} Form */
/**
 * @template T
 * @template {Form} F
 * @typedef {object} Editor
 * @property {string} title
 * @property {string} noun
 * @property {() => Promise<T[]>} load reads the latest state of everything that the dialog may save over
 * @property {T[]} [assumed] stands in for the result of `load`, so that the user can type at once
 * @property {(items: T[]) => T | undefined} find picks what a save would replace, which may depend on a typed name
 * @property {(stored: T | undefined) => F} formOf
 * @property {Partial<Record<keyof F, string>>} labels the fields that a conflict lists, if they have changed
 * @property {(keyof F)[]} [sets] the fields that hold a set of days, which are merged day by day
 * @property {(form: F, stored: T | undefined, items: T[]) => import("../lib/dom.js").Child} body
 * @property {(form: F, stored: T | undefined) => Promise<unknown>} save
 * @property {(form: F, stored: T | undefined) => boolean} [ready]
 * @property {string} [verb]
 * @property {boolean} [broad]
 */
/** @typedef {{base: string, mine: string}} Edit the user's input has turned a field's text `base` into `mine` */

const SHOWN_CHARACTERS = 200;
const FIELD = "dialog :is(input, select, textarea)";

/** @param {Form} one @param {Form} other @param {object} compared an object with the names of the fields to compare */
const isSame = (one, other, compared = one) => Object.keys(compared).every((name) => one[name] === other[name]);

/** @template T @template {Form} F @param {Editor<T, F>} editor */
export async function openEditor(editor) {
  const { title, noun, load, assumed, find, formOf, sets, verb = "Save", broad } = editor;
  const { user } = session;
  let items = assumed;
  /** What a save would replace, as far as the user knows. The form shows it, with the user's edits. */
  let seen = find(items ?? []);
  let opened = seen;
  const values = formOf(seen);
  /** @type {Map<string, Edit>} */
  const edits = new Map();
  // Each field that gets input keeps it, whichever stored values are shown later, unless the user undoes it. While the
  // name can change, a value that equals the stored one may be meant for another name.
  const form = new Proxy(values, {
    set(_, /** @type {string} */ name, mine) {
      const stored = formOf(seen)[name];
      if (mine === stored && (opened || !mine)) edits.delete(name);
      else edits.set(name, nextEdit(stored, mine, edits.get(name)));
      return Reflect.set(values, name, mine);
    },
  });
  /** @type {import("../lib/dom.js").Child} */
  let conflict;
  // It takes the focus, which would otherwise be on the button that closes the dialog.
  /** @type {import("../lib/dom.js").Child} */
  let placeholder = h(
    "div.loading",
    { role: "status", tabindex: -1, autofocus: true },
    h("span.unseen", {}, "Loading"),
  );

  /** @param {T | undefined} stored */
  function show(stored) {
    seen = stored;
    Object.assign(values, merge(edits, formOf(seen), seen && sets));
  }
  function body() {
    if (!items) return placeholder;
    // The user has typed another name.
    if (find(items) !== seen) {
      conflict = undefined;
      show(find(items));
    }
    const hint =
      !opened &&
      seen &&
      notice("busy", `This ${noun} exists already.`, "The form shows its settings, with your changes.");
    return [editor.body(form, seen, items), conflict || hint];
  }
  // After the node's refusal, a second pass finds the change and reports it.
  const submit = () =>
    saveUnlessChanged().catch((error) => {
      if (asProblem(error).reason !== "ETAG_MISMATCH") throw error;
      return saveUnlessChanged();
    });
  async function saveUnlessChanged() {
    items = await load();
    if (session.user !== user) return undefined;
    const named = find(items);
    const [before, latest] = [formOf(seen), formOf(named)];
    if (seen && !named) {
      seen = conflict = undefined;
      for (const [name, mine] of Object.entries(values)) edits.set(name, { base: latest[name], mine });
      throw new Problem(409, `Nothing was saved, because the ${noun} has been deleted. ${verb} again to create it.`);
    }
    // The stored values equal the form if an earlier save has succeeded, although its response was lost.
    const maySave = isSame(before, latest) || isSame(form, latest, editor.labels);
    show(named);
    if (maySave) return editor.save(form, named);
    conflict = differences(before, latest, editor);
    throw new Problem(
      409,
      `Nothing was saved, because the ${noun} has changed. Check the form, and ${verb.toLowerCase()} again.`,
    );
  }
  const ready = () => !!items && (editor.ready?.(form, seen) ?? true);
  const closed = openDialog({ title, verb, broad, body, submit, ready });
  try {
    const loaded = await load();
    // Input that came first was based on the assumed values, so `submit` has to report what differs from those.
    if (closed.aborted || edits.size) return;
    items = loaded;
    opened = find(items);
    show(opened);
  } catch (error) {
    placeholder = h("div", { role: "alert" }, notice("bad", sentence(asProblem(error).message)));
  }
  drawNow();
  if (!closed.aborted) /** @type {HTMLElement | null} */ (document.querySelector(FIELD))?.focus();
}

/**
 * Returns the edit that turns `stored` into `mine`. A word that the user has added stays theirs, even if it is stored.
 * @param {string} stored @param {string} mine @param {Edit} earlier
 */
function nextEdit(stored, mine, earlier = { base: "", mine: "" }) {
  const added = new Set(without(earlier.mine, earlier.base));
  const own = daysOf(mine).filter((word) => added.has(word));
  return { base: without(stored, own.join("\n")).join("\n"), mine };
}

/**
 * Applies the user's edits to `theirs`.
 * @template {Form} F @param {Map<string, Edit>} edits @param {F} theirs @param {(keyof F)[]} sets
 */
function merge(edits, theirs, sets = []) {
  const merged = [...edits].map(([name, { base, mine }]) => {
    if (!sets.includes(name)) return [name, mine];
    const kept = without(theirs[name], without(base, mine).join("\n"));
    return [name, [...new Set([...kept, ...without(mine, base)])].sort().join("\n")];
  });
  return { ...theirs, ...Object.fromEntries(merged) };
}

/** Returns the words of `text` that `other` lacks. @param {string} text @param {string} other */
function without(text, other) {
  const excluded = new Set(daysOf(other));
  return daysOf(text).filter((word) => !excluded.has(word));
}

/**
 * Lists the stored values that have changed. The form alone would hide those that the user has edited too.
 * @template T @template {Form} F @param {F} before @param {F} latest @param {Editor<T, F>} editor
 */
function differences(before, latest, { labels, sets }) {
  /** @param {string} verb @param {string[]} words */
  const part = (verb, words) => (words.length ? `${verb} ${words.join(", ")}. ` : "");
  const changed = Object.entries(labels)
    .filter(([name]) => before[name] !== latest[name])
    .map(([name, label]) => {
      const [old, text] = [before[name], latest[name]];
      if (sets?.includes(name)) return [label, part("Added", without(text, old)) + part("Removed", without(old, text))];
      return [label, text.length > SHOWN_CHARACTERS ? h("pre", { tabindex: 0 }, text) : text || "None"];
    });
  return (
    changed.length > 0 &&
    h("div.stack.conflict", { mounted: reveal }, h("h3", {}, "Changed meanwhile"), facts(Object.fromEntries(changed)))
  );
}

/** @param {HTMLElement} element */
const reveal = (element) => element.scrollIntoView();
