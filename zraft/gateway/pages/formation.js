// Draws the escort on its plane, and lets it glide from one answer to the next. Places are [x, y], in units; y points up.

import {Asking} from './asking.js';
import {byId, counted, fill, make, number, say, shape, still} from './elements.js';

const PICTURE = {width: 360, height: 280};
const SCALE = 2; // A formation is up to 100 units wide and high.
const MARGIN = {x: 44, y: 30}; // The picture follows a node that would come closer to its edge.
const GRID = 20;
const EVERY_MS = {moving: 300, resting: 1000};

let shown = null; // What is drawn now: the place in the middle of the picture, and that of each node.
let newest = null;
let frame = 0;

export const formation = new Asking('escort', take);

function take(found) {
  const hasMoved = newest !== null && newest.step !== found.step;
  const isNew = JSON.stringify(found) !== JSON.stringify(newest);
  newest = found;
  if (found.step) show();
  if (isNew) {
    say('march', marchText(found));
    fill(byId('positions'), found.positions, drawPosition);
    const placed = found.positions.filter(({position}) => position !== null);
    glide(new Map(placed.map(({node, position}) => [node, position])));
  }
  return hasMoved ? EVERY_MS.moving : EVERY_MS.resting;
}

function show() {
  byId('escort-part').hidden = false;
  byId('show-escort').hidden = true;
}

byId('show-escort').addEventListener('click', show);

const placeText = ([x, y]) => `[${x}, ${y}]`;

function marchText({march, step}) {
  if (march?.arrived === false) return `Marches to ${placeText(march.goal)}; ${counted(march.steps, 'step')} so far.`;
  return step ? `Rests after ${counted(step, 'move')}.` : 'Has not moved yet; try zraft escort march --to 60 20';
}

function drawPosition({node, role, position}) {
  const name = make('b', {}, role === 'leader' ? `★ ${node}` : node);
  return make('li', {class: role}, name, ` ${position === null ? 'has no place yet' : placeText(position)}`);
}

// -- motion -----------------------------------------------------------------------------------------------------------

function glide(places) {
  cancelAnimationFrame(frame);
  const goal = {middle: middleFor([...places.values()]), places};
  const from = shown === null || still.matches ? goal : shown;
  const began = performance.now();
  const advance = () => {
    const share = from === goal ? 1 : Math.min(1, (performance.now() - began) / EVERY_MS.moving);
    const between = (one, other) => one.map((each, axis) => each + (other[axis] - each) * share);
    shown = {
      middle: between(from.middle, goal.middle),
      places: new Map([...places].map(([node, place]) => [node, between(from.places.get(node) ?? place, place)])),
    };
    draw();
    if (share < 1) frame = requestAnimationFrame(advance);
  };
  advance();
}

// The picture moves only as far as it must, so that it is the nodes that are seen to move. After a leap, it centres them.
function middleFor(places) {
  if (!places.length) return shown?.middle ?? [0, 0];
  return [PICTURE.width / 2 - MARGIN.x, PICTURE.height / 2 - MARGIN.y].map((room, axis) => {
    const low = Math.min(...places.map((place) => place[axis]));
    const high = Math.max(...places.map((place) => place[axis]));
    const before = shown?.middle[axis] ?? Infinity;
    const near = Math.min(Math.max(before, high - room / SCALE), low + room / SCALE);
    return Math.abs(near - before) > 2 * GRID ? (low + high) / 2 : near;
  });
}

// -- the picture ------------------------------------------------------------------------------------------------------

function seen([x, y]) {
  return [PICTURE.width / 2 + (x - shown.middle[0]) * SCALE, PICTURE.height / 2 - (y - shown.middle[1]) * SCALE];
}

function draw() {
  const leader = newest.positions.find(({role}) => role === 'leader')?.node;
  const head = shown.places.get(leader);
  const nodes = [...shown.places].map(([node, place]) => drawNode(node, place, node === leader));
  byId('plane').replaceChildren(...drawGrid(), ...(head ? drawWays(head) : []), ...nodes);
}

function drawGrid() {
  const marks = (axis, length) => {
    const first = Math.ceil((shown.middle[axis] - length / 2 / SCALE) / GRID);
    return Array.from({length: Math.ceil(length / SCALE / GRID)}, (_, at) => (first + at) * GRID);
  };
  const columns = marks(0, PICTURE.width).map((x) => [x, seen([x, 0])[0]]);
  const rows = marks(1, PICTURE.height).map((y) => [y, seen([0, y])[1]]);
  const lines = [...columns.map(([, x]) => `M${x} 0V${PICTURE.height}`), ...rows.map(([, y]) => `M0 ${y}H${PICTURE.width}`)];
  const named = (all, from, to) => all.filter(([value, at]) => value % (2 * GRID) === 0 && at > from && at < to);
  return [
    shape('path', {class: 'grid', d: lines.join('')}),
    ...named(columns, 30, PICTURE.width - 30).map(([value, x]) => shape('text', {class: 'x', x, y: PICTURE.height - 5}, number(value))),
    ...named(rows, 10, PICTURE.height - 20).map(([value, y]) => shape('text', {class: 'y', x: 4, y: y + 3}, number(value))),
  ];
}

// Where the head has been, where it goes, and who follows it.
function drawWays(head) {
  const [x, y] = seen(head);
  const ties = [...shown.places.values()].map((place) => `M${x},${y}L${seen(place)}`);
  const ways = [
    shape('path', {class: 'ties', d: ties.join('')}),
    shape('path', {class: 'trail', d: `M${[...newest.trail, head].map(seen).join('L')}`}),
  ];
  if (newest.march?.arrived !== false) return ways;
  const [goalX, goalY] = seen(newest.march.goal);
  const share = Math.min(1, (2 * PICTURE.width) / Math.hypot(goalX - x, goalY - y)); // A million dashes take long.
  const ahead = shape('path', {class: 'ahead', d: `M${x},${y}l${(goalX - x) * share},${(goalY - y) * share}`});
  return [...ways, ahead, shape('circle', {class: 'goal', cx: goalX, cy: goalY, r: 5})];
}

function drawNode(node, place, leads) {
  return shape('g', {class: leads ? 'leader' : 'member', transform: `translate(${seen(place)})`},
    shape('circle', {r: leads ? 8 : 6}),
    shape('text', {y: leads ? -13 : -11}, node.length > 12 ? `${node.slice(0, 11)}…` : node));
}
