// Replaces the content of an element without disturbing the user. The focus, an open menu, typed
// and selected text, and the scroll position of tables are all preserved.
//
// A node that leaves the document, even for a moment, closes its menu and loses its selection. So
// the few nodes that the user holds are *kept*: they and their ancestors stay, and take the place
// of their counterparts in the new content. Everything around them is new.
import { h } from "/page/draw.js";

const CONTROLS = "a, button, select, input, summary, [role=slider]";

const isField = (node) => node.matches?.("select, input");

// What identifies a control across renders.
function controlKey(element) {
  const label = element.getAttribute("aria-label");
  if (isField(element)) return label;
  return [element.tagName, element.getAttribute("href"), label, element.textContent].join(" ");
}

const matchingControls = (root, control) =>
  [...root.querySelectorAll(CONTROLS)].filter(
    (candidate) => controlKey(candidate) === controlKey(control),
  );

// The control in `newRoot` that corresponds to the focused one in `root`, if there is one.
function focusCounterpart(root, newRoot, focused) {
  if (focused === root || !root.contains(focused) || !focused.matches(CONTROLS)) return undefined;
  const index = matchingControls(root, focused).indexOf(focused);
  return matchingControls(newRoot, focused)[index];
}

// The nodes from a child of `root` down to `node`.
const pathTo = (root, node) => (node === root ? [] : [...pathTo(root, node.parentNode), node]);

const tagPath = (root, node) =>
  pathTo(root, node)
    .map((ancestor) => ancestor.nodeName)
    .join();

function textNodes(root) {
  const walker = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  const nodes = [];
  while (walker.nextNode()) nodes.push(walker.currentNode);
  return nodes;
}

// The selected part of each text node in `root`, as {node, start, text}.
function selectedParts(root) {
  if (getSelection().isCollapsed) return [];
  const range = getSelection().getRangeAt(0);
  return textNodes(root)
    .filter((node) => range.intersectsNode(node))
    .map((node) => {
      const start = node === range.startContainer ? range.startOffset : 0;
      const end = node === range.endContainer ? range.endOffset : node.length;
      return { node, start, text: node.data.slice(start, end) };
    })
    .filter(({ text }) => text);
}

// The text node in `newRoot` that still has a selected part, preferably with the same words around it.
function textCounterpart(root, newRoot, { node, text }) {
  const path = tagPath(root, node);
  const find = (matches) => {
    const candidates = (parent) =>
      textNodes(parent).filter((one) => matches(one.data) && tagPath(parent, one) === path);
    const [before, after] = [candidates(root), candidates(newRoot)];
    return after[before.indexOf(node)] ?? after.at(-1);
  };
  return find((data) => data === node.data) ?? find((data) => data.includes(text));
}

// Where a selected part is, now that its node may have other words around it.
const offsetOf = ({ node, start, text }) =>
  node.data.startsWith(text, start) ? start : node.data.indexOf(text);

// A selection that is intact isn't touched, because a phone would close its menu.
function reselect(first, last) {
  const [start, end] = [offsetOf(first), offsetOf(last) + last.text.length];
  const range = getSelection().getRangeAt(0);
  if (range.startContainer !== first.node || range.startOffset !== start) {
    range.setStart(first.node, start);
  }
  if (range.endContainer !== last.node || range.endOffset !== end) range.setEnd(last.node, end);
}

// Adds a node and its ancestors to `kept`, which maps new nodes to the old ones that stay. Returns
// false if that is impossible, as when two nodes no longer have the same parent.
function keep(kept, root, node, newRoot, newNode) {
  if (!newNode || tagPath(root, node) !== tagPath(newRoot, newNode)) return false;
  const path = pathTo(root, node);
  const pairs = pathTo(newRoot, newNode).map((fresh, depth) => [fresh, path[depth]]);
  const fits = ([fresh, old]) =>
    kept.has(fresh) ? kept.get(fresh) === old : ![...kept.values()].includes(old);
  if (!pairs.every(fits)) return false;
  for (const [fresh, old] of pairs) kept.set(fresh, old);
  return true;
}

function copyAttributes(old, fresh) {
  for (const name of old.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    // The content security policy forbids the attribute, but not the property.
    if (name === "style") old.style.cssText = value;
    else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
}

function copyHandlers(old, fresh) {
  for (const key in fresh) {
    if (key.startsWith("on")) old[key] = fresh[key];
  }
}

function takeChildren(old, fresh, kept) {
  const children = [...fresh.childNodes].map((child) => kept.get(child) ?? child);
  for (const child of [...old.childNodes]) {
    if (!children.includes(child)) child.remove();
  }
  children.forEach((child, index) => {
    if (old.childNodes[index] !== child) old.insertBefore(child, old.childNodes[index] ?? null);
  });
}

// Makes a kept node look like its counterpart.
function renew(old, fresh, kept) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
  } else if (!isField(old)) {
    copyAttributes(old, fresh);
    copyHandlers(old, fresh);
    takeChildren(old, fresh, kept);
  } else if (old.options && old.textContent !== fresh.textContent) {
    const { value } = fresh;
    takeChildren(old, fresh, kept);
    old.value = value;
  }
}

// Keeps text that was typed but not submitted, unless the view now has another value for the field.
function keepTypedText(root, newRoot) {
  for (const field of root.querySelectorAll("input")) {
    const [newField] = matchingControls(newRoot, field);
    if (!newField) continue;
    if (newField.defaultValue === field.defaultValue) newField.value = field.value;
    // For the next update, in case the old field stays in the document.
    field.defaultValue = newField.defaultValue;
  }
}

/**
 * Replaces the children of `root` with `content`. With `keepFields`, fields keep what was typed or
 * chosen, and text stays selected for as long as it exists. Turn it off after a navigation, where
 * the URL determines the values.
 */
export function update(root, content, { keepFields = true } = {}) {
  const newRoot = h("div", {}, content);
  const focused = document.activeElement;
  const counterpart = focusCounterpart(root, newRoot, focused);
  const scrollPositions = [...root.querySelectorAll(".table")].map((table) => table.scrollLeft);
  const kept = new Map();
  const selected = keepFields ? selectedParts(root) : [];
  const keepPart = (part) =>
    keep(kept, root, part.node, newRoot, textCounterpart(root, newRoot, part));
  if (keepFields) keepTypedText(root, newRoot);
  if (keepFields && isField(focused)) keep(kept, root, focused, newRoot, counterpart);
  const [first, last] = [selected.find(keepPart), selected.findLast(keepPart)];

  takeChildren(root, newRoot, kept);
  for (const [fresh, old] of kept) renew(old, fresh, kept);

  (kept.get(counterpart) ?? counterpart)?.focus({ preventScroll: true });
  if (first) reselect(first, last);
  root.querySelectorAll(".table").forEach((table, index) => {
    if (scrollPositions[index]) table.scrollLeft = scrollPositions[index];
  });
}
