// The dialog that edits something stored, such as a job, a limit or a calendar. It never saves over values that its user
// has not seen: it reads them when it opens, and again before it saves. If they differ, it saves nothing, merges them
// with the user's edits, and reports the conflict. The user can then save again.

import { Problem } from "../api/client.js";
import { session } from "../api/session.js";
import { h } from "../lib/dom.js";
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
 * @property {(items: T[]) => T | undefined} find picks what a save would replace, which may depend on a typed name
 * @property {(stored: T | undefined) => F} formOf
 * @property {Partial<Record<keyof F, string>>} labels the fields that a conflict lists, if they have changed
 * @property {(keyof F)[]} [sets] the fields that hold a set of words, which are merged word by word
 * @property {(form: F, stored: T | undefined) => import("../lib/dom.js").Child} body
 * @property {(form: F, stored: T | undefined) => Promise<unknown>} save
 * @property {(form: F, stored: T | undefined) => boolean} [ready]
 * @property {string} [verb]
 * @property {boolean} [broad]
 */

const SHOWN_CHARACTERS = 200;

/** @param {string} text */
export const wordsOf = (text) => text.match(/[^\s,]+/g) ?? [];

/** @param {Form} one @param {Form} other @param {object} compared an object with the names of the fields to compare */
const isSame = (one, other, compared = one) => Object.keys(compared).every((name) => one[name] === other[name]);

/** @template T @template {Form} F @param {Editor<T, F>} editor */
export async function openEditor(editor) {
  const { title, noun, load, find, formOf, verb = "Save", broad } = editor;
  const [view, user] = [location.hash, session.user];
  let items = await load();
  if (location.hash !== view || session.user !== user) return;
  /** What the form shows, apart from the user's edits. */
  let seen = find(items);
  const form = formOf(seen);
  // The form as the user last left it, the values that it was based on, and the result of the latest merge. They are
  // kept so that a name which is typed on the way to a longer name leaves no trace in the form.
  let draft = { mine: formOf(seen), base: formOf(seen), merged: formOf(seen) };
  /** @type {import("../lib/dom.js").Child} */
  let conflict;

  /** @param {T | undefined} stored */
  function show(stored) {
    const { mine, base } = isSame(form, draft.merged) ? draft : { mine: { ...form }, base: formOf(seen) };
    draft = { mine, base, merged: merge(base, mine, formOf(stored), editor.sets) };
    Object.assign(form, draft.merged);
    seen = stored;
  }
  const opened = seen;
  function body() {
    // The user has typed another name.
    if (find(items) !== seen) {
      conflict = undefined;
      show(find(items));
    }
    const exists =
      !opened &&
      seen &&
      notice("busy", `This ${noun} exists already.`, "The form shows its settings, with your changes.");
    return [editor.body(form, seen), conflict || exists];
  }
  async function submit() {
    items = await load();
    if (session.user !== user) return undefined;
    const named = find(items);
    const [before, latest] = [formOf(seen), formOf(named)];
    if (seen && !named) {
      seen = conflict = undefined;
      draft = { mine: { ...form }, base: latest, merged: { ...form } };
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
  openDialog({ title, verb, broad, body, submit, ready: () => editor.ready?.(form, seen) ?? true });
}

/**
 * Applies the user's edits, which have turned `base` into `mine`, to `theirs`.
 * @template {Form} F @param {F} base @param {F} mine @param {F} theirs @param {(keyof F)[]} sets
 */
function merge(base, mine, theirs, sets = []) {
  const merged = Object.keys(theirs).map((name) => {
    if (mine[name] === base[name]) return [name, theirs[name]];
    if (!sets.includes(name)) return [name, mine[name]];
    const removed = new Set(without(base[name], mine[name]));
    const kept = wordsOf(theirs[name]).filter((word) => !removed.has(word));
    return [name, [...new Set([...kept, ...without(mine[name], base[name])])].sort().join("\n")];
  });
  return /** @type {F} */ (Object.fromEntries(merged));
}

/** Returns the words of `text` that `other` lacks. @param {string} text @param {string} other */
function without(text, other) {
  const excluded = new Set(wordsOf(other));
  return wordsOf(text).filter((word) => !excluded.has(word));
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
