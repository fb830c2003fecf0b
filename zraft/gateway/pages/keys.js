// The keys under a prefix, some at a time.

import {Asking} from './asking.js';
import {byId, counted, fill, make, number, say} from './elements.js';

const EVERY_MS = 2000;
const UNREAD_MS = 500; // While some long values are not read yet.
const TYPING_MS = 150;

let place = {prefix: '', start: '', back: false}; // What is asked for.
let turns = {}; // By button: where it leads.
let typing = 0;
let listed = [];
let showsLocks = false;

export const keys = new Asking('keys', drawKeys, () => place);

export function showPrefix(prefix) {
  if (prefix === place.prefix) return;
  if (byId('prefix').value !== prefix) byId('prefix').value = prefix;
  byId('to-data').href = `#data${prefix ? `?${new URLSearchParams({prefix})}` : ''}`;
  offer({});
  go({prefix, start: '', back: false});
}

function go(changes) {
  place = {...place, ...changes};
  keys.again();
}

function takePrefix() {
  clearTimeout(typing);
  if (byId('data-view').hidden) return;
  const prefix = byId('prefix').value.toWellFormed();
  showPrefix(prefix);
  history.replaceState(null, '', byId('to-data').href);
}

// A button that leads nowhere is not `disabled`, since it would lose the focus.
function offer(possible) {
  turns = possible;
  for (const button of document.querySelectorAll('.pager button')) button.ariaDisabled = String(!turns[button.id]);
}

function drawKeys({rows, before, count, start, next}) {
  place = {...place, start, back: false};
  offer({
    first: before > 0 && {start: '', back: false},
    previous: before > 0 && {start, back: true},
    next: next !== null && {start: next, back: false},
    last: next !== null && {start: '', back: true},
  });
  const none = place.prefix ? 'No key has this prefix.' : 'The store has no keys.';
  const some = rows.length < count ? `${number(before + 1)} to ${number(before + rows.length)} of ` : '';
  say('range', count ? `${some}${counted(count, 'key')}` : none);
  listed = rows;
  drawRows();
  return rows.some((row) => row.value === null) ? UNREAD_MS : EVERY_MS;
}

function drawRows() {
  const ofLocks = listed.filter((row) => row.is_lock).length;
  const rows = listed.filter((row) => showsLocks || !row.is_lock);
  byId('key-table').hidden = rows.length === 0;
  fill(byId('keys'), rows, drawRow);
  byId('folded').hidden = ofLocks === 0;
  say('folded-count', `${counted(ofLocks, 'key')} of locks and elections on this page`);
  say('unfold', showsLocks ? 'Hide' : 'Show');
}

function drawRow({key, address, value, create_revision: created, mod_revision: changed, version, lease}) {
  const leased = lease === null ? [] : [make('span', {class: 'about'}, `lease ${lease}`)];
  return make('tr', {},
    make('td', {}, make('a', {href: address, title: key}, key), ...leased),
    make('td', {}, drawValue(value)),
    make('td', {}, value?.size ?? ''),
    ...Object.entries({'created at revision': created, 'changed at revision': changed, version}).map(([name, each]) => make('td', {'data-name': name}, number(each))));
}

function drawValue(value) {
  if (!value?.text) return make('span', {class: 'aside'}, value === null ? 'is being read …' : 'empty');
  const name = value.is_msgpack ? 'msgpack' : value.is_binary ? 'binary' : '';
  const kind = name ? [make('span', {class: 'kind'}, name), ' '] : [];
  const also = value.as_msgpack ? [make('span', {class: 'aside'}, `  as msgpack: ${value.as_msgpack}`)] : [];
  return make('code', {}, ...kind, `${value.text}${value.is_cut ? ' …' : ''}`, ...also);
}

byId('unfold').addEventListener('click', () => {
  showsLocks = !showsLocks;
  drawRows();
});
byId('prefix').addEventListener('input', () => {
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
