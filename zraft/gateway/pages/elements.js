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

// The same text again would be spoken again, and would end a selection.
export function say(id, text) {
  if (byId(id).textContent !== text) byId(id).textContent = text;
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
