// The keys under a prefix, some at a time.

import {Asking} from './asking.js';
import {byId, counted, fill, make, marked, number, say} from './elements.js';

const EVERY_MS = 2000;
const UNREAD_MS = 500; // While some long values are not read yet.
const TYPING_MS = 150;

let place = {prefix: '', start: '', back: false}; // What is asked for.
let typed = ''; // The prefix in the field. It is ahead of `place` during typing.
let typing = 0;
let listed = {prefix: null}; // The newest answer, with the prefix that it is for.
let turns = {}; // By button: where it leads.
let showsLocks = false;

export const keys = new Asking('keys', drawKeys, () => place);

// The entry in the browser's history remembers the page of keys, so that Back returns to it.
export function showPrefix(prefix) {
  const isNew = prefix !== place.prefix;
  const remembered = history.state?.prefix === prefix ? history.state.start : null;
  if (!isNew && (remembered ?? place.start) === place.start) return;
  if (byId('prefix').value !== prefix) byId('prefix').value = prefix;
  typed = prefix;
  byId('to-data').href = `#data${prefix ? `?${new URLSearchParams({prefix})}` : ''}`;
  go({prefix, start: remembered ?? '', back: false});
  drawList();
}

function go(changes) {
  place = {...place, ...changes};
  keys.again();
}

function takePrefix() {
  clearTimeout(typing);
  if (byId('data-view').hidden) return;
  showPrefix(typed);
  history.replaceState({prefix: place.prefix, start: place.start}, '', byId('to-data').href);
}

// A button that leads nowhere is not `disabled`, since it would lose the focus.
function offer(possible) {
  turns = possible;
  for (const button of document.querySelectorAll('.pager button')) button.ariaDisabled = String(!turns[button.id]);
}

function drawKeys(found) {
  const {prefix} = place;
  const {start} = found;
  place = {prefix, start, back: false};
  if (history.state?.start !== start) history.replaceState({prefix, start}, '');
  listed = {...found, prefix};
  drawList();
  return found.rows.some((row) => row.value === null) ? UNREAD_MS : EVERY_MS;
}

// An answer for another prefix is not shown, since the next one may take long, as it does without a leader.
function drawList() {
  const isRead = listed.prefix === typed;
  const {rows, before, count, start, next} = isRead ? listed : {rows: [], before: 0, count: 0, next: null};
  offer({
    first: before > 0 && {start: '', back: false},
    previous: before > 0 && {start, back: true},
    next: next !== null && {start: next, back: false},
    last: next !== null && {start: '', back: true},
  });
  const none = typed ? 'No key has this prefix.' : 'The store has no keys.';
  const some = rows.length < count ? `${number(before + 1)} to ${number(before + rows.length)} of ` : '';
  say('range', !isRead ? 'Not read yet.' : count ? `${some}${counted(count, 'key')}` : none);
  drawRows(rows);
}

function drawRows(all) {
  const ofLocks = all.filter((row) => row.is_lock).length;
  const rows = all.filter((row) => showsLocks || !row.is_lock);
  byId('key-table').hidden = rows.length === 0;
  fill(byId('keys'), rows, drawRow);
  byId('folded').hidden = ofLocks === 0;
  say('folded-count', `${counted(ofLocks, 'key')} of locks and elections on this page`);
  say('unfold', showsLocks ? 'Hide' : 'Show');
}

function drawRow({key, address, value, create_revision: created, mod_revision: changed, version, lease}) {
  const leased = lease === null ? [] : [make('span', {class: 'about'}, `lease ${lease}`)];
  return make('tr', {},
    make('td', {}, make('a', {href: address, title: [key].flat().join('')}, ...marked(key)), ...leased),
    make('td', {}, drawValue(value)),
    make('td', {}, value?.size ?? ''),
    ...Object.entries({'created at revision': created, 'changed at revision': changed, version}).map(([name, each]) => make('td', {'data-name': name}, number(each))));
}

function drawValue(value) {
  if (!value?.text) return make('span', {class: 'aside'}, value === null ? 'is being read …' : 'empty');
  const name = value.is_msgpack ? 'msgpack' : value.is_binary ? 'binary' : '';
  const kind = name ? [make('span', {class: 'kind'}, name), ' '] : [];
  const also = value.as_msgpack ? [make('span', {class: 'aside'}, `  as msgpack: ${value.as_msgpack}`)] : [];
  return make('code', {}, ...kind, ...marked(value.text), value.is_cut ? ' …' : '', ...also);
}

byId('unfold').addEventListener('click', () => {
  showsLocks = !showsLocks;
  drawList();
});
byId('prefix').addEventListener('input', () => {
  typed = byId('prefix').value.toWellFormed();
  drawList();
  clearTimeout(typing);
  typing = setTimeout(takePrefix, TYPING_MS);
});
byId('search').addEventListener('submit', (event) => {
  event.preventDefault();
  takePrefix();
  keys.again();
});
for (const button of document.querySelectorAll('.pager button')) {
  button.addEventListener('click', () => turns[button.id] && go(turns[button.id]));
}
