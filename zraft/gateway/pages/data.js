// The view of the data. It asks only while it is seen, and while there is a leader.

import {Asking} from './asking.js';
import {byId, counted, fill, make, marked, number, say} from './elements.js';
import {formation} from './formation.js';
import {keys, showPrefix} from './keys.js';

const CHART = {width: 300, height: 100};
const EVERY_MS = {writes: 2000, locks: 1000};
const OLD_S = 3; // An older list of locks says how old it is.
const LEADERLESS = 'There is no leader, so the data cannot be read. The page shows the last known state.';

const parts = [keys, formation, new Asking('writes', drawWrites), new Asking('locks', drawLocks)];
const state = {isOpen: false, hasLeader: true};

// `options` are those in the address; null while the other view is shown.
export function openData(options) {
  if (options) showPrefix(options.get('prefix') ?? '');
  tellData({isOpen: options !== null});
}

export function tellData(news) {
  Object.assign(state, news);
  say('leaderless', state.hasLeader ? '' : LEADERLESS);
  byId('data-view').classList.toggle('stale', !state.hasLeader);
  for (const part of parts) part.run(state.isOpen && state.hasLeader && !document.hidden);
}

// -- size and writes --------------------------------------------------------------------------------------------------

export function drawSize({figure, advice, share, is_bad: isBad}) {
  say('size', figure || '–');
  say('size-advice', figure ? advice || 'Nodes warn above the mark.' : 'No node reports its size.');
  byId('size-part').classList.toggle('bad', isBad);
  byId('gauge').hidden = share === null;
  byId('used').style.width = `${100 * Math.min(1, share)}%`;
}

function drawWrites({window_s: windowS, spans, revision}) {
  const highest = Math.max(0, ...spans.map(([, , rate]) => rate));
  const x = (agoS) => CHART.width * (1 - agoS / windowS);
  const y = (rate) => CHART.height * (1 - rate / Math.max(1, highest));
  const runs = []; // Without a leader, there is a gap between them.
  spans.forEach(([fromS, toS, rate], at) => {
    if (spans[at - 1]?.[1] !== fromS) runs.push([]);
    runs.at(-1).push([x(fromS), y(rate)], [x(toS), y(rate)]);
  });
  byId('curve').setAttribute('d', runs.map((run) => `M${run.join('L')}`).join(''));
  byId('area').setAttribute('d', runs.map((run) => `M${run[0][0]},${y(0)}L${run.join('L')}V${y(0)}Z`).join(''));
  say('rate', spans.length ? rounded(spans.at(-1)[2]) : '–');
  say('rates', spans.length ? `now, and ${rounded(highest)} at most` : 'known in a moment');
  say('revision', revision === null ? '' : `revision ${number(revision)}`);
  say('window', `${windowS / 60} min ago`);
  return EVERY_MS.writes;
}

function rounded(rate) {
  return number(Number(rate.toFixed(rate < 10 ? 1 : 0)));
}

// -- locks ------------------------------------------------------------------------------------------------------------

function drawLocks({locks, count, age_s: ageS}) {
  const some = locks.length < count ? `, of which these are the first ${locks.length}; zraft locks lists all` : '';
  const when = ageS < OLD_S ? '' : ` As it was ${ageS} s ago.`;
  say('lock-count', `${count ? counted(count, 'lock') : 'No program holds or awaits a lock'}${some}.${when}`);
  byId('locks').hidden = count === 0;
  fill(byId('locks'), locks, drawLock);
  return EVERY_MS.locks;
}

function drawLock({name, taken_by: takenBy, places, count}) {
  const queue = places.map(drawContender);
  if (takenBy !== null) queue.unshift(queueItem('taken', 'by the key ', make('code', {dir: 'auto'}, ...marked(takenBy))));
  if (count > places.length) queue.push(queueItem('', `and ${number(count - places.length)} more`));
  return make('li', {}, make('code', {class: 'name', dir: 'auto'}, ...marked(name)), make('ol', {}, ...queue));
}

function drawContender({holds, host, pid, token, lease, value, is_cut: isCut, kind, since_ms: sinceMs}) {
  const since = sinceMs ? ` since ${new Date(sinceMs).toISOString().slice(0, 19).replace('T', ' ')} UTC` : '';
  const who = host === null ? [`lease ${lease}`] : [...marked(host), `, pid ${pid}`];
  return queueItem(holds ? 'holds' : 'waits', make('bdi', {}, ...who), ' ', make('span', {class: 'aside'}, `${kind ? `${kind}${since}, ` : ''}token ${token}`),
    ...(value ? [make('code', {class: 'value', dir: 'auto'}, ...marked(value), isCut ? '…' : '')] : []));
}

function queueItem(does, ...about) {
  return make('li', {class: does}, make('b', {}, does), make('span', {}, ...about));
}

document.addEventListener('visibilitychange', () => tellData({}));
