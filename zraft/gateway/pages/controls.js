// The faults for the node that is chosen in the ring, and "Keep writing".

import {byId, fill, make, say, shape} from './elements.js';

const WRITE_EVERY_MS = 300;

let offered = {}; // What can be done to each node; empty without faults, or without the right.
let chosen = null;
let writer = null; // Stands for the loop that writes; null if none does.

// `places` has the centre of each node in the ring.
export function drawControls(offers, places, radius) {
  offered = offers;
  const names = Object.keys(offers).filter((name) => places.has(name));
  byId('controls').hidden = !names.length;
  if (!names.length) setWriting(false);
  fill(byId('targets'), names.map((name) => ({name, ...places.get(name)})), ({name, x, y}) => drawTarget(name, x, y, radius));
  drawChoice();
}

// The ring is drawn anew for each change. These circles stay, and keep the focus.
function drawTarget(name, x, y, radius) {
  const target = shape('circle', {cx: x, cy: y, r: radius + 8, tabindex: 0, role: 'button', 'aria-label': `Choose ${name}`, 'data-node': name});
  const choose = () => {
    chosen = name;
    drawChoice();
  };
  target.addEventListener('click', choose);
  target.addEventListener('keydown', (event) => {
    if (event.key !== 'Enter' && event.key !== ' ') return;
    event.preventDefault();
    choose();
    byId('offers').querySelector('button')?.focus();
  });
  return target;
}

function drawChoice() {
  const offers = Object.hasOwn(offered, chosen) ? offered[chosen] : [];
  const hadFocus = byId('offers').contains(document.activeElement) && document.activeElement.dataset.key;
  for (const target of byId('targets').children) target.ariaPressed = target.dataset.node === chosen;
  say('choice', offers.length ? chosen : 'Select a node to kill, stop, pause or isolate it.');
  fill(byId('offers'), offers, ({verb, label, key}) => {
    const button = make('button', {type: 'button', 'data-verb': verb, 'data-key': key}, label);
    button.addEventListener('click', async () => {
      say('answer', `${label} ${chosen} …`);
      say('answer', (await post(verb, {node: chosen})).text);
    });
    return button;
  });
  if (hadFocus) byId('offers').querySelector(`[data-key="${hadFocus}"]`)?.focus(); // "resume" has replaced "pause".
}

async function post(verb, body) {
  try {
    const answer = await fetch(`faults/${verb}`, {
      method: 'POST', headers: {'Content-Type': 'application/json'}, body: JSON.stringify(body),
    });
    const text = await answer.text();
    const reason = answer.ok ? '' : reasonOf(text);
    return {isDone: answer.ok, reason, text: answer.ok ? text : `Not done: ${reason}`};
  } catch (error) {
    return {isDone: false, reason: 'the gateway is unreachable', text: `The gateway is unreachable: ${error.message}`};
  }
}

function reasonOf(text) {
  try {
    const {error, detail} = JSON.parse(text);
    return String(error ?? detail);
  } catch {
    return text;
  }
}

async function setWriting(isWanted) {
  const own = isWanted ? {} : null;
  writer = own;
  byId('write').checked = isWanted;
  say('written', '');
  while (own && writer === own) {
    const {isDone, text, reason} = await post('write', {});
    if (writer === own) say('written', isDone ? `${text} was acknowledged` : `Not acknowledged: ${reason.split(/[;(]/)[0]}`);
    await new Promise((resolve) => setTimeout(resolve, WRITE_EVERY_MS));
  }
}

byId('write').addEventListener('change', (event) => setWriting(event.target.checked));
