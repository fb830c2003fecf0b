'use strict';

// Draws the cluster from the events of ./live. All text comes in as text: textContent, never markup.

import {get, SIGNED_OUT} from './asking.js';
import {clearAnswer, drawControls} from './controls.js';
import {drawSize, openData, tellData} from './data.js';
import {byId, fill, make, say, shape, short, still} from './elements.js';
import {isBusy, logs} from './logs.js';

const SILENCE_MS = 12000; // The gateway says something every 5 s.
const AGAIN_MS = 2000;
const TRAVEL_MS = 700;
const CENTRE = {x: 180, y: 172};
const RADIUS = {ring: 124, node: 38};
const SIGNS = {asks: '?', yes: '✓', no: '✕', heartbeat: ''};
const STEPS = {asks: 0, yes: 1, no: 1, heartbeat: 2}; // An election takes some ms; here, one step follows the other.
const LEVELS = {
  'OK': {tone: 'good', sign: '✓'},
  'DEGRADED': {tone: 'warn', sign: '!'},
  'FAILING': {tone: 'bad', sign: '✕'},
  'NO LEADER': {tone: 'bad', sign: '✕'},
  'SPLIT BRAIN': {tone: 'bad', sign: '✕'},
};
const COMING = ['restarting', 'starting', 'resuming'];
const SILENT = ['DOWN', 'FAILED', 'stopped', 'paused', ...COMING];
const LENGTHS_OF_TIME = /\([^)]* before\)|was [^\s)]+\)|(,? ?for| in)? ?\d+(\.\d+)? (s|min|h|days)\b/g;

const scene = {}; // The newest parts, as the gateway has sent them.
const places = new Map(); // Where each node is drawn.
const due = new Set(); // The functions that have something new to draw.
let clockAhead = 0; // By how many ms the clock of the gateway is ahead of this one.
let heardAt = Date.now();
let isLost = false;
let isSignedOut = false;
let announced = '';
let askedAt = -Infinity; // When the last question for votes began to travel.

function time(ms) {
  const iso = new Date(ms).toISOString();
  const isToday = iso.slice(0, 10) === new Date(Date.now() + clockAhead).toISOString().slice(0, 10);
  return make('time', {datetime: iso, title: iso}, `${isToday ? '' : `${iso.slice(5, 10)} `}${iso.slice(11, 19)}`);
}

// -- the verdict ------------------------------------------------------------------------------------------------------

function drawVerdict() {
  const {level, text, advice} = scene.verdict;
  showVerdict(level, LEVELS[level] ?? LEVELS.FAILING, text, advice);
}

function showVerdict(level, {tone, sign}, text, advice) {
  byId('verdict').dataset.tone = tone;
  say('level', `${sign} ${level}`);
  say('text', text);
  say('advice', advice);
  document.title = `${level} · ${scene.cluster ?? 'zraft'}`;
  const news = `${level}. ${text}`;
  // A leader that has led for one more second is no news for those who listen.
  const essence = news.replace(LENGTHS_OF_TIME, '').replace(/[^\p{L}\p{N}|]+/gu, ' ').trim();
  if (essence !== announced) {
    announced = essence;
    byId('news').textContent = news;
  }
}

function drawClock() {
  byId('clock').textContent = `${new Date(Date.now() + clockAhead).toISOString().slice(11, 19)} UTC`;
}

// -- the picture ------------------------------------------------------------------------------------------------------

function kindOf(node) {
  const kinds = [{'*': 'leader', '?': 'stands', '!': 'wrong'}[node.mark] ?? 'well'];
  if (node.state === 'LEADER') kinds.push('leads');
  if (SILENT.includes(node.state)) kinds.push('silent');
  if (node.fitness) kinds.push(node.fitness);
  return kinds.join(' ');
}

function signOf(node) {
  if (SILENT.includes(node.state)) return COMING.includes(node.state) ? '↻' : '✕';
  return node.mark === '*' ? '★' : node.mark;
}

function arrange(nodes) {
  places.clear();
  const first = nodes.length === 2 ? Math.PI : -Math.PI / 2;
  nodes.forEach((node, at) => {
    const angle = first + (2 * Math.PI * at) / nodes.length;
    const far = nodes.length === 1 ? 0 : RADIUS.ring;
    places.set(node.name, {x: CENTRE.x + far * 1.06 * Math.cos(angle), y: CENTRE.y + far * Math.sin(angle)});
  });
}

function drawRing() {
  arrange(scene.nodes);
  const links = scene.nodes.flatMap((one, at) => scene.nodes.slice(at + 1).map((other) => drawLink(one, other)));
  byId('links').replaceChildren(...links.filter(Boolean));
  byId('circles').replaceChildren(...scene.nodes.map(drawNode));
  drawControls(scene.administers ? scene.offers : {}, scene.groups, places, RADIUS.node);
}

function drawLink(one, other) {
  if ([one, other].some((node) => SILENT.includes(node.state))) return null;
  const from = places.get(one.name);
  const to = places.get(other.name);
  const leads = one.state === 'LEADER' || other.state === 'LEADER';
  const kind = isCut(one.name, other.name) ? 'cut' : leads ? 'leads' : 'link';
  return shape('line', {x1: from.x, y1: from.y, x2: to.x, y2: to.y, class: kind});
}

function isCut(one, other) {
  return scene.groups.length > 0 && !scene.groups.some((group) => group.includes(one) && group.includes(other));
}

function arrives(from, to) {
  return !isCut(from, to) && scene.nodes.some((node) => node.name === to && !SILENT.includes(node.state));
}

const FITNESS_WORDS = {drained: 'drained', unfit: 'not ready'};

export function drawNode(node) {
  const {x, y} = places.get(node.name);
  const isTelling = node.host && scene.nodes.every((other) => other === node || other.host.slice(0, 8) !== node.host.slice(0, 8));
  const whole = isTelling ? node.host : node.name;
  const name = whole.length > 9 ? `${whole.slice(0, 8)}…` : whole;
  const group = shape('g', {class: kindOf(node), transform: `translate(${x} ${y})`},
    shape('circle', {r: RADIUS.node}),
    shape('text', {y: -9, class: name.length > 5 ? 'name long' : 'name'}, `${signOf(node)} ${name}`.trim()),
    shape('text', {y: 6}, node.state),
    shape('text', {y: 20}, FITNESS_WORDS[node.fitness] || (node.term === null ? '' : `term ${short(node.term, 5)}`)));
  if (node.state === 'LEADER') group.prepend(shape('circle', {r: RADIUS.node + 5, class: 'outer'}));
  return group;
}

function drawMoves(moves) {
  if (document.hidden || isLost) return;
  for (const move of moves) {
    const targets = move.to === '' ? [...places.keys()].filter((name) => name !== move.from) : [move.to];
    const now = performance.now();
    if (move.what === 'asks') askedAt = now;
    const delay = Math.max(0, askedAt + STEPS[move.what] * TRAVEL_MS - now);
    for (const target of targets) {
      travel(move.what, places.get(move.from), places.get(target), {delay, isLost: !arrives(move.from, target)});
    }
  }
}

// A message that does not arrive vanishes half way. Without motion, each appears where it would end.
function travel(what, from, to, {delay, isLost: vanishes}) {
  if (!from || !to || from === to || ((still.matches || isBusy) && what === 'heartbeat')) return;
  const token = shape('g', {class: what}, shape('circle', {r: what === 'heartbeat' ? 4 : 9}), shape('text', {y: 4}, SIGNS[what]));
  const along = (share) => `translate(${from.x + (to.x - from.x) * share}px, ${from.y + (to.y - from.y) * share}px)`;
  const edge = (RADIUS.node + 8) / Math.hypot(to.x - from.x, to.y - from.y);
  const last = vanishes ? 0.5 : 1 - (still.matches ? 1.4 : 1) * edge;
  const frames = [
    {transform: along(still.matches ? last : edge), opacity: 1},
    {transform: along(last), opacity: 1, offset: 0.85},
    {transform: along(last), opacity: vanishes ? 0 : 1},
  ];
  token.style.opacity = 0;
  byId('moves').append(token);
  const moving = token.animate(frames, {duration: still.matches ? 2 * TRAVEL_MS : TRAVEL_MS, delay, easing: 'ease-in-out'});
  moving.onfinish = moving.oncancel = () => token.remove();
}

// -- lists ------------------------------------------------------------------------------------------------------------

function drawNodes() {
  byId('nodes').replaceChildren(...scene.nodes.map((node) => {
    const about = [node.about];
    if (node.heard_ms !== null) about.push(`last heard at ${time(node.heard_ms).textContent}`);
    const said = about.filter(Boolean).join('; ');
    return make('tr', {class: kindOf(node)},
      make('td', {}, make('span', {class: 'mark', 'aria-hidden': 'true'}, signOf(node)), node.host || node.name,
        ...(node.host ? [make('span', {class: 'about'}, node.name)] : [])),
      make('td', {}, make('span', {class: 'state'}, node.state), ...(said ? [make('span', {class: 'about'}, said)] : [])),
      make('td', {title: node.term ?? ''}, short(node.term ?? '–', 5)),
      make('td', {title: node.last_index ?? ''}, short(node.last_index ?? '–', 9)));
  }));
}

function drawStore() {
  const {text, is_bad: isBad} = scene.store;
  byId('store').textContent = text;
  byId('store').classList.toggle('bad', isBad);
  drawSize(scene.store);
}

function drawMachines() {
  byId('machines').textContent = `State machines: ${scene.machines.join(', ')}`;
  byId('machines').hidden = scene.machines.length === 0;
}

function drawScript() {
  const {text, is_bad: isBad, phase, run_node: node, program, output, printed_ms: times} = scene.script;
  say('phase', phase === 'none' ? '' : `${phase}${node ? ` on ${node}` : ''}`);
  byId('phase').className = phase;
  say('command', scene.command || (program && `${program} (arguments not shown)`));
  say('script', isBad ? `✕ ${text}` : text);
  byId('script').classList.toggle('bad', isBad);
  const list = byId('output');
  const isAtEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 8;
  // Equal lines of one millisecond get numbers, since `fill` needs items that differ.
  const lines = output.map((line, at) => [times[at], line, at - times.indexOf(times[at])]);
  fill(list, lines, ([ms, line]) => make('li', {}, ms === null ? make('span') : time(ms), make('span', {}, line)));
  if (isAtEnd) list.scrollTop = list.scrollHeight;
}

function drawHappened() {
  const list = byId('happened');
  const fromOldest = list.scrollHeight - list.scrollTop;
  const isBack = list.scrollTop > 8;
  list.replaceChildren(...scene.happened.toReversed().map((line) => {
    const sign = line.is_bad ? '!' : line.kind === 'leads' ? '★' : '';
    const who = line.node === '--' ? [] : [make('b', {}, line.node)];
    return make('li', {class: `${line.is_bad ? 'wrong' : ''} ${line.kind === 'leads' ? 'leads' : ''}`},
      time(line.at_ms), make('span', {class: 'mark'}, sign), make('span', {}, ...who, line.text));
  }));
  if (isBack) list.scrollTop = list.scrollHeight - fromOldest; // What is read stays in its place.
}

function drawElections() {
  const list = byId('elections'); // It begins at its right end; further left is negative.
  const fromOldest = list.scrollWidth + list.scrollLeft;
  const isBack = list.scrollLeft < -8;
  list.replaceChildren(...scene.elections.toReversed().map(drawElection));
  if (isBack) list.scrollLeft = fromOldest - list.scrollWidth;
}

function drawElection(election) {
  const won = election.leader === null ? 'no winner' : `${election.leader} won`;
  const took = election.took_ms === null ? '' : ` in ${election.took_ms} ms`;
  return make('li', {class: election.leader === null ? 'open' : 'won'},
    time(election.at_ms), make('strong', {}, `Term ${short(election.term, 5)}: ${won}${took}`),
    make('div', {}, election.why), ...election.candidates.map((each) => drawCandidate(each, election.leader)));
}

function drawCandidate({node, outcome, count, for: voters, against}, leader) {
  const granted = voters.length ? `: ${voters.join(' ')}` : '';
  const refused = against.length ? ` (${against.join(' ')} refused)` : '';
  const others = outcome === 'lost' ? `${node} lost with ${count}` : `${node} ${outcome} (${count})`;
  return make('div', {class: 'votes'}, node === leader ? `${count}${granted}${refused}` : others);
}

// -- the two views ----------------------------------------------------------------------------------------------------

function drawView() {
  const [view, options] = location.hash.split(/\?(.*)/s);
  const isData = view === '#data';
  byId('cluster-view').hidden = isData || !scene.nodes;
  byId('data-view').hidden = !isData;
  byId('output').scrollTop = byId('output').scrollHeight; // It could not follow while it was hidden.
  byId('to-cluster').ariaCurrent = isData ? null : 'page';
  byId('to-data').ariaCurrent = isData ? 'page' : null;
  logs.run(!byId('cluster-view').hidden && !document.hidden && !isSignedOut);
  openData(isData && !isSignedOut ? new URLSearchParams(options) : null);
}

function drawLeaderless() {
  tellData({hasLeader: scene.verdict.level !== 'NO LEADER' && scene.nodes.some((node) => node.state === 'LEADER')});
}

// -- the connection ---------------------------------------------------------------------------------------------------

const DRAWN_FROM = [
  [drawVerdict, ['verdict', 'cluster']],
  [drawStore, ['store']],
  [drawRing, ['nodes', 'groups', 'offers']],
  [drawNodes, ['nodes']],
  [drawMachines, ['machines']],
  [drawScript, ['script', 'command']],
  [drawHappened, ['happened']],
  [drawElections, ['elections']],
  [drawLeaderless, ['verdict', 'nodes']],
];

function take({at_ms: atMs, ...parts}) {
  clockAhead = atMs - Date.now();
  const wasLost = isLost;
  isLost = false;
  const wasSignedOut = isSignedOut;
  isSignedOut = false;
  if (wasLost) clearAnswer();
  document.body.classList.remove('lost');
  Object.assign(scene, parts);
  if (byId('cluster').textContent !== scene.cluster) byId('cluster').textContent = scene.cluster;
  if (wasSignedOut || (byId('cluster-view').hidden && byId('data-view').hidden)) drawView();
  for (const [draw, names] of DRAWN_FROM) {
    if (wasLost || names.some((name) => name in parts)) due.add(draw);
  }
  if (!isBusy || wasLost || 'happened' in parts) drawDue();
}

function drawDue() {
  drawClock();
  if (!isLost) for (const draw of due) draw();
  due.clear();
}

function showLost(level, text, advice) {
  isLost = true;
  clearAnswer();
  document.body.classList.add('lost');
  showVerdict(level, LEVELS.FAILING, `${text} The page shows the last known state.`, advice);
}

function lose() {
  if (isLost) return;
  const since = new Date(heardAt + clockAhead).toISOString().slice(11, 19);
  showLost('NO CONNECTION', `The gateway has been unreachable since ${since} UTC.`, 'The page reconnects automatically.');
}

function signOut() {
  isSignedOut = true;
  drawView();
  showLost('SIGNED OUT', SIGNED_OUT, 'Reload the page to sign in again.');
}

// An `EventSource` does not tell why it was refused, so this asks again.
async function explainRefusal() {
  const {status, reason} = await get('live', AbortSignal.timeout(SILENCE_MS), {hasBody: false});
  if (!isLost) return;
  if (status === 401) signOut();
  if (status === 403) showLost('NOT ALLOWED', `The gateway refuses this page: ${reason}.`, '');
}

function connect() {
  const source = new EventSource('live');
  let silence = 0;
  const again = (afterMs) => {
    clearTimeout(silence);
    source.close();
    setTimeout(connect, afterMs);
  };
  const hear = (handle) => (event) => {
    heardAt = Date.now();
    clearTimeout(silence);
    silence = setTimeout(() => { lose(); again(0); }, SILENCE_MS);
    handle(JSON.parse(event.data));
  };
  source.addEventListener('hello', hear((hello) => Object.assign(scene, {administers: hello.administers, command: ''})));
  source.addEventListener('scene', hear(take));
  source.addEventListener('moves', hear(drawMoves));
  source.addEventListener('signed-out', hear(signOut));
  source.addEventListener('error', () => {
    lose();
    if (source.readyState !== EventSource.CLOSED) return;
    again(AGAIN_MS); // The browser gives up after an answer that is no stream.
    if (!isSignedOut) explainRefusal();
  });
}

document.addEventListener('visibilitychange', drawView);
addEventListener('popstate', drawView); // Unlike hashchange, it also comes between two pages of keys.
setInterval(drawDue, 1000);
drawView();
connect();
