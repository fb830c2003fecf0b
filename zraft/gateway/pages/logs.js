// The logs of all nodes, side by side. It asks only while it is seen.

import {Asking} from './asking.js';
import {byId, make, say, short} from './elements.js';

const EVERY_MS = 250;
const BUSY = {entries: 15, everyMs: 1000}; // With so many new entries in an answer, nobody can follow the boxes.
const BOX_PX = 30;
const BESIDE_PX = 150; // For the name of a node, and the note on how far it is behind.
const NARROW_PX = 500; // Below this width, the note goes under the name.
const COLOURS = 6;
const MOVES = {ArrowLeft: [0, -1], ArrowRight: [0, 1], ArrowUp: [-1, 0], ArrowDown: [1, 0]};

let grid = {columns: [], rows: []};
export let isBusy = false; // The page then draws less, and leaves the processor to the nodes.
let chosen = null; // The name of a node, and an index.

export const logs = new Asking('logs', take, () => {
  const width = byId('logs-part').clientWidth - 30;
  return {columns: Math.floor((width - (width < NARROW_PX ? BESIDE_PX / 2 : BESIDE_PX)) / BOX_PX)};
});

function take(found) {
  isBusy = found.columns.at(-1) - grid.columns.at(-1) > BUSY.entries;
  if (JSON.stringify(found) !== JSON.stringify(grid)) {
    grid = found;
    draw();
  }
  return isBusy ? BUSY.everyMs : EVERY_MS;
}

function draw() {
  const head = grid.columns.map((index, at) => {
    // A long index takes the room of its neighbours.
    const isNamed = index !== null && (index < 1000 || index % 3 === 0 && grid.columns[at + 1] !== null);
    return make('th', {scope: 'col'}, make('span', {}, isNamed ? short(index, 8) : ''));
  });
  byId('logs').replaceChildren(make('tr', {}, make('th', {}, 'index'), ...head), ...grid.rows.map(drawRow));
  const box = chosen && grid.rows.find((row) => row.name === chosen.name)?.boxes[grid.columns.indexOf(chosen.index)];
  if (box) say('entry', `${chosen.name}: ${box.line}`); // An entry that has left the view stays described.
  else if (chosen?.index > grid.columns.at(-1)) say('entry', ''); // It was one of another cluster.
}

function drawRow({name, is_up: isUp, note, boxes}) {
  const cells = boxes.map((box, at) => {
    const index = grid.columns[at];
    if (!box) return make('td', {}, index === null ? '…' : '');
    const kinds = ['box', `term${box.colour % COLOURS}`, box.committed ? 'committed' : 'hollow'];
    if (box.replaced) kinds.push('replaced');
    if (chosen?.name === name && chosen.index === index) kinds.push('chosen');
    return make('td', {}, make('span', {class: kinds.join(' '), 'data-node': name, 'data-index': index}, box.term));
  });
  return make('tr', {class: isUp ? '' : 'down'},
    make('th', {scope: 'row', title: name}, name, make('small', {}, note)), ...cells, make('td', {class: 'note'}, note));
}

function choose({target}) {
  if (!target.dataset.index) return;
  chosen = {name: target.dataset.node, index: Number(target.dataset.index)};
  draw();
}

function move(event) {
  const indexes = grid.columns.filter((index) => index !== null);
  if (!(event.key in MOVES) || !indexes.length) return;
  event.preventDefault();
  const [down, right] = MOVES[event.key];
  const within = (list, at) => list[Math.min(Math.max(at, 0), list.length - 1)];
  const at = indexes.indexOf(chosen?.index);
  const {name} = within(grid.rows, grid.rows.findIndex((row) => row.name === chosen?.name) + down);
  chosen = {name, index: within(indexes, at < 0 ? Infinity : at + right)};
  say('entry', `${name} has no entry ${chosen.index}.`);
  draw();
}

// The boxes may move between the press and the release of a button, and then no click follows.
for (const kind of ['pointerdown', 'click']) byId('logs').addEventListener(kind, choose);
byId('logs').addEventListener('keydown', move);
