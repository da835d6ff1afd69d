// Describes elements, and changes the document until it matches. Elements and texts that stay the
// same are not touched, so focus, selection and scroll positions survive. Nothing here parses
// markup: a string always becomes a text node or the value of an attribute.

/** @typedef {Record<string, unknown>} Attributes */
/** @typedef {{tag: string, attributes: Attributes, children: (View | string)[]}} View */
/** @typedef {View | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | Children} Child */
/** @typedef {{[index: number]: Child, length: number}} Children */

const SVG = 'http://www.w3.org/2000/svg';

/** @type {WeakMap<Node, View>} */
const shown = new WeakMap();

/**
 * Describes an element. `key` identifies it among its siblings, `on…` are event handlers, and
 * `style` is an object of CSS properties.
 * @param {string} selector A tag and its classes, such as `p.note`.
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {View}
 */
export function h(selector, attributes = {}, ...children) {
  const [tag = 'div', ...classes] = selector.split('.');
  const names = [...classes, attributes.class].filter(Boolean).join(' ');
  return { tag, attributes: { ...attributes, class: names || null }, children: flatten(children) };
}

/**
 * An absent child becomes an empty text, so that its later siblings keep their positions.
 * @param {Child} child
 * @returns {(View | string)[]}
 */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  if (child === false || child === null || child === undefined) return [''];
  return [typeof child === 'object' ? /** @type {View} */ (child) : String(child)];
}

/**
 * Makes `children` the content of `parent`.
 * @param {Element} parent
 * @param {Child} children
 */
export function render(parent, children) {
  const focused = document.activeElement;
  patchChildren(parent, flatten(children));
  // An element loses the focus when it moves among its siblings.
  const canFocus = focused instanceof HTMLElement || focused instanceof SVGElement;
  if (canFocus && focused.isConnected && document.activeElement === document.body) {
    focused.focus({ preventScroll: true });
  }
}

/**
 * Returns a function that names each sibling: by its key, or else by its number among its like.
 * @returns {(view: View | string | undefined) => string}
 */
function namer() {
  /** @type {Map<string, number>} */
  const counts = new Map();
  return (view) => {
    const kind = typeof view === 'object' ? `${view.tag} ${view.attributes.key ?? ''}` : '';
    const count = counts.get(kind) ?? 0;
    counts.set(kind, count + 1);
    return `${count} ${kind}`;
  };
}

/**
 * @param {Element} parent
 * @param {(View | string)[]} views
 */
function patchChildren(parent, views) {
  const [nameOld, nameNew] = [namer(), namer()];
  const wanted = new Map(views.map((view) => [nameNew(view), view]));
  const old = new Map([...parent.childNodes].map((node) => [nameOld(shown.get(node)), node]));
  for (const [name, node] of old) {
    if (!wanted.has(name) || !(shown.has(node) || node instanceof Text)) {
      node.remove();
      old.delete(name);
    }
  }
  let next = parent.firstChild;
  for (const [name, view] of wanted) {
    const node = old.get(name) ?? create(parent, view);
    if (typeof view !== 'string') patch(/** @type {HTMLElement} */ (node), view);
    else if (node.nodeValue !== view) node.nodeValue = view;
    // Texts give way to elements, because a moved element loses its selection and animation.
    while (typeof view !== 'string' && next instanceof Text) next = next.nextSibling;
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * @param {Element} parent
 * @param {View | string} view
 */
function create(parent, view) {
  if (typeof view === 'string') return document.createTextNode(view);
  const isSvg = view.tag === 'svg' || parent.namespaceURI === SVG;
  return isSvg ? document.createElementNS(SVG, view.tag) : document.createElement(view.tag);
}

/**
 * @param {HTMLElement} element
 * @param {View} view
 */
function patch(element, view) {
  const before = shown.get(element)?.attributes ?? {};
  for (const name of Object.keys({ ...before, ...view.attributes })) {
    const value = view.attributes[name];
    if (name === 'key' || value === before[name]) continue;
    if (name.startsWith('on')) {
      Reflect.set(element, name, value ?? null);
    } else if (name === 'style') {
      // The content security policy forbids the attribute, but not this interface.
      for (const [property, text] of Object.entries(value ?? {})) element.style.setProperty(property, String(text));
    } else if (value === null || value === undefined || value === false) {
      element.removeAttribute(name);
    } else {
      element.setAttribute(name, value === true ? '' : String(value));
    }
  }
  shown.set(element, view);
  patchChildren(element, view.children);
}
