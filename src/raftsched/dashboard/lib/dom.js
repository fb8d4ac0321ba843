// A minimal virtual DOM: `h` describes elements as plain objects, and `render` updates the document to match them.
// Strings only ever become text nodes or attribute values, so user data cannot inject HTML. Elements are updated in
// place, so focus, selection, scroll positions and typed text survive a refresh.

/**
 * Attributes by name. `key` identifies an item of a list, `on…` sets a listener, `style` is an object, and `mounted`
 * is called once the element is in the document.
 * @typedef {Record<string, unknown>} Props
 */
/** @typedef {{tag: string, props: Props, children: Child[]}} View */
/** @typedef {View | string | number | false | null | undefined | ChildList} Child */
/** @typedef {Child[]} ChildList */
/** @typedef {{node: ChildNode, view?: View | string}} Drawn */

const SVG = "http://www.w3.org/2000/svg";
const PROPERTIES = /^(on[a-z]+|value|selected)$/;

/** @type {WeakMap<Element, Map<string, Drawn>>} */
const drawnChildren = new WeakMap();

/**
 * Returns the description of an element.
 * @param {string} selector a tag and its classes, such as "p.muted"
 * @param {Props} props
 * @param {...Child} children
 * @returns {View}
 */
export function h(selector, props = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  if (props.class) classes.push(String(props.class));
  return { tag, props: { ...props, class: classes.join(" ") || undefined }, children };
}

/** @param {Element} parent @param {Child[]} children */
export function render(parent, children) {
  const before = drawnChildren.get(parent) ?? new Map();
  const views = new Map(identified(children, ""));
  for (const [id, { node }] of before) {
    if (!views.has(id)) node.remove();
  }
  /** @type {Map<string, Drawn>} */
  const after = new Map();
  let next = parent.firstChild;
  for (const [id, view] of views) {
    const drawn = before.get(id) ?? { node: create(view, parent) };
    // Moving a DOM node would clear its focus and selection. If the node has either, its siblings are moved instead.
    if (drawn.node === next || (drawn.view && isInUse(drawn.node))) next = drawn.node.nextSibling;
    else parent.insertBefore(drawn.node, next);
    update(drawn, view);
    after.set(id, drawn);
  }
  drawnChildren.set(parent, after);
}

/**
 * Flattens children and yields each with an id: its key, or else its position. Empty children keep their positions, so
 * the ids of their siblings stay stable.
 * @param {Child[]} children @param {string} prefix
 * @returns {Generator<[string, View | string]>}
 */
function* identified(children, prefix) {
  for (const [position, child] of children.entries()) {
    if (Array.isArray(child)) yield* identified(child, `${prefix}${position}.`);
    else if (typeof child === "object" && child)
      yield [`${prefix}${child.tag} ${child.props.key ?? `@${position}`}`, child];
    else if (child || child === 0) yield [`${prefix}${position}`, String(child)];
  }
}

/**
 * Whether the node contains the selection or, if nothing is selected, the focus.
 * @param {Node} node
 */
function isInUse(node) {
  const selection = getSelection();
  return node.contains(selection?.isCollapsed === false ? selection.anchorNode : document.activeElement);
}

/** @param {View | string} view @param {Element} parent */
function create(view, parent) {
  if (typeof view === "string") return document.createTextNode("");
  const isSvg = view.tag === "svg" || parent.namespaceURI === SVG;
  const element = isSvg ? document.createElementNS(SVG, view.tag) : document.createElement(view.tag);
  const { mounted } = view.props;
  if (typeof mounted === "function") queueMicrotask(() => mounted(element));
  return element;
}

/** @param {Drawn} drawn @param {View | string} view */
function update(drawn, view) {
  if (drawn.view === view) return;
  if (typeof view === "string") {
    drawn.node.nodeValue = view;
  } else {
    const element = /** @type {HTMLElement} */ (drawn.node);
    const old = typeof drawn.view === "object" ? drawn.view.props : {};
    for (const name in { ...old, ...view.props }) {
      if (old[name] !== view.props[name]) setProp(element, name, view.props[name]);
    }
    render(element, view.children);
  }
  drawn.view = view;
}

/**
 * Whether an input shows the value already. Assigning it again would erase a half-typed date or number, or the space
 * that the user has just typed after a word.
 * @param {HTMLInputElement} input @param {unknown} value
 */
const shows = (input, value) =>
  input.value === value || (input === document.activeElement && input.value.trim() === value);

/** @param {HTMLElement} element @param {string} name @param {unknown} value */
function setProp(element, name, value) {
  if (name === "key" || name === "mounted") return;
  if (name === "value" && element instanceof HTMLInputElement && shows(element, value)) return;
  if (name === "style") Object.assign(element.style, value);
  else if (PROPERTIES.test(name)) Reflect.set(element, name, value ?? null);
  else if (value === undefined || (value === false && !name.startsWith("aria-"))) element.removeAttribute(name);
  else element.setAttribute(name, String(value));
}
