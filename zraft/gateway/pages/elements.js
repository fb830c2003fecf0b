// Makes the elements of the page. All text comes in as text: append and textContent, never markup.

const SVG = 'http://www.w3.org/2000/svg';
const drawnFrom = new WeakMap(); // For each element of `fill`: its item, as JSON.

export const still = matchMedia('(prefers-reduced-motion: reduce)');

// `fetch` refuses a relative path if the page was opened with a password in its address. `location` lacks that.
export const addressOf = (path) => new URL(path, location.origin + location.pathname).href;

export const byId = (id) => document.getElementById(id);

export function make(tag, values = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(values)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

export function shape(tag, values = {}, ...children) {
  const element = document.createElementNS(SVG, tag);
  for (const [name, value] of Object.entries(values)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

// Returns the children for a text of the store. That is a string, or a list in which plain text and escapes alternate.
export const marked = (text) => [text].flat().map((piece, at) => (at % 2 ? make('span', {class: 'escape', dir: 'ltr'}, piece) : piece));

export const number = (value) => value.toLocaleString('en-US', {maximumFractionDigits: 3});

export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;

// After a recovery, terms and indexes have 16 digits. Nodes differ in the last ones.
export function short(value, digitsMax) {
  const digits = String(value);
  return digits.length > digitsMax ? `…${digits.slice(2 - digitsMax)}` : digits;
}

// The same text again would be spoken again. A new text would end a selection, so a selected one is edited instead.
export function say(id, text) {
  const element = byId(id);
  if (element.textContent === text) return;
  const selection = getSelection();
  const isSelected = selection.rangeCount > 0 && selection.getRangeAt(0).intersectsNode(element);
  if (isSelected && text && element.childNodes.length === 1 && element.firstChild instanceof Text) edit(element.firstChild, text);
  else element.textContent = text;
}

// Changes a text node to `text`, and leaves their longest common sequence of words in place.
function edit(node, text) {
  const [before, after] = [node.data, text].map((each) => each.match(/\s+|\S+/g) ?? []);
  // `common[old][fresh]` is the length of that sequence, from these two words on.
  const common = Array.from({length: before.length + 1}, () => new Uint32Array(after.length + 1));
  for (let old = before.length - 1; old >= 0; old--) {
    for (let fresh = after.length - 1; fresh >= 0; fresh--) {
      const kept = before[old] === after[fresh] ? common[old + 1][fresh + 1] + before[old].length : 0;
      common[old][fresh] = Math.max(kept, common[old + 1][fresh], common[old][fresh + 1]);
    }
  }
  let [old, fresh, offset] = [0, 0, 0];
  while (old < before.length || fresh < after.length) {
    if (before[old] === after[fresh]) {
      old++;
      offset += after[fresh++].length;
    } else if (fresh < after.length && common[old][fresh] === common[old][fresh + 1]) {
      node.insertData(offset, after[fresh]);
      offset += after[fresh++].length;
    } else {
      node.deleteData(offset, before[old++].length);
    }
  }
}

// Gives `parent` an element for each item. That of an unchanged item stays, with its focus and with what is selected in it.
export function fill(parent, items, draw) {
  const focused = parent.contains(document.activeElement) ? document.activeElement.href : null;
  const old = new Map([...parent.children].map((child) => [drawnFrom.get(child), child]));
  const children = items.map((item) => {
    const text = JSON.stringify(item);
    const child = old.get(text) ?? draw(item);
    old.delete(text);
    drawnFrom.set(child, text);
    return child;
  });
  for (const child of old.values()) child.remove();
  children.forEach((child, at) => {
    if (parent.children[at] !== child) parent.insertBefore(child, parent.children[at] ?? null);
  });
  if (focused) [...parent.querySelectorAll('a')].find((link) => link.href === focused)?.focus({preventScroll: true});
}
