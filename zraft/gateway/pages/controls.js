// The faults for the node that is chosen in the ring, and "Write demo keys".

import {addressOf, byId, fill, make, say, shape} from './elements.js';

const WRITE_EVERY_MS = 300;
const EFFECT_MS = 3000; // How long after its answer the effect of an action may reach the page.

const buttons = [...byId('offers').children]; // One for each fault and its end. They stay, with their place and the focus.
let offered = {}; // What can be done to each node; empty without faults, or without the right.
let faults = ''; // Changes whenever a fault begins or ends.
let chosen = null;
let action = null; // What the line under the buttons tells of. Its `faults` are null until its effect is seen.
let writer = null; // Stands for the loop that writes; null if none does.

const offersOf = (node) => (Object.hasOwn(offered, node) ? offered[node] : []);

// `places` has the centre of each node in the ring, and `groups` the sides of a partition.
export function drawControls(offers, groups, places, radius) {
  offered = offers;
  faults = JSON.stringify([offers, groups]);
  const names = Object.keys(offers).length ? [...places.keys()] : [];
  byId('controls').hidden = !names.length;
  if (!names.length) setWriting(false);
  if (!names.includes(chosen)) chosen = null;
  fill(byId('targets'), names.map((name) => ({name, ...places.get(name)})), ({name, x, y}) => drawTarget(name, x, y, radius));
  drawChoice();
  reviewAnswer();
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
    byId('offers').querySelector('[data-verb]')?.focus();
  });
  return target;
}

// A button without an offer is not `disabled`, since it would lose the focus.
function drawChoice() {
  const offers = offersOf(chosen);
  for (const target of byId('targets').children) target.ariaPressed = target.dataset.node === chosen;
  const remark = offers.length ? '' : ' does not run under the supervisor on this host.';
  say('choice', chosen === null ? 'Select a node to kill, stop, pause or isolate it.' : `${chosen}${remark}`);
  byId('offers').hidden = !offers.length;
  for (const button of buttons) {
    const offer = offers.find(({key}) => key === button.dataset.key);
    say(button.id, offer?.label ?? button.dataset.fault);
    button.ariaDisabled = String(!offer);
    if (offer) button.dataset.verb = offer.verb;
    else delete button.dataset.verb;
  }
}

async function act(verb, label, node) {
  const isRepeated = action?.verb === verb && action.node === node && action.faults === null;
  if (isRepeated) return;
  const own = {verb, node, isAnswered: false, faults: null};
  action = own;
  say('answer', `${label} ${node} …`);
  const {isDone, text} = await post(verb, {node});
  if (action !== own) return;
  say('answer', text);
  Object.assign(own, {isAnswered: true, faults: isDone ? null : faults});
  reviewAnswer();
  setTimeout(() => action === own && own.faults === null && clearAnswer(), EFFECT_MS); // It was undone at once.
}

// An answer holds from when its effect is seen until the next fault begins or ends, whatever has caused that.
function reviewAnswer() {
  if (!action?.isAnswered) return;
  if (!offersOf(action.node).some(({verb}) => verb === action.verb)) action.faults ??= faults;
  if ((action.faults ?? faults) !== faults) clearAnswer();
}

export function clearAnswer() {
  action = null;
  say('answer', '');
}

async function post(verb, body) {
  try {
    const answer = await fetch(addressOf(`faults/${verb}`), {
      method: 'POST', headers: {'Content-Type': 'application/json'}, body: JSON.stringify(body),
    });
    const text = await answer.text();
    const refusal = answer.status === 401 ? 'your sign-in is no longer valid' : null;
    const reason = answer.ok ? '' : refusal ?? reasonOf(text);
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
    if (writer === own) say('written', isDone ? `${text} was acknowledged` : `Not acknowledged: ${reason}.`);
    await new Promise((resolve) => setTimeout(resolve, WRITE_EVERY_MS));
  }
}

for (const button of buttons) {
  // The second click of a double click, or a key that is held, would undo the fault.
  button.addEventListener('click', ({detail}) => {
    if (button.dataset.verb && detail < 2) act(button.dataset.verb, button.textContent, chosen);
  });
  button.addEventListener('keydown', (event) => {
    if (event.repeat && event.key === 'Enter') event.preventDefault();
  });
}
byId('write').addEventListener('change', (event) => setWriting(event.target.checked));
