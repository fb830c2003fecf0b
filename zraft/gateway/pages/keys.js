// The keys under a prefix, some at a time.

import {Asking} from './asking.js';
import {byId, counted, fill, make, marked, number, say} from './elements.js';

const EVERY_MS = 2000;
const UNREAD_MS = 500; // While some long values are not read yet.
const FIRST = {start: '', back: false};

let place = {prefix: '', ...FIRST, fold: true}; // What is asked for. With `fold`, the keys of locks get no rows.
let listed = {prefix: null}; // The newest answer, with the prefix that it is for.
let turns = {}; // By button: where it leads.
let opened = history.state?.opened; // The row to return to, if Back has loaded the page again.

export const keys = new Asking('keys', drawKeys, () => place);

const isAt = (other) => Object.keys(place).every((name) => place[name] === other?.[name]);

// Each entry in the browser's history remembers its page of keys, so that Back returns to it.
export function showPrefix(prefix) {
  const remembered = history.state?.place;
  if (remembered?.prefix === prefix) go(remembered);
  else if (prefix !== place.prefix) go({prefix, ...FIRST});
}

function go(changes) {
  const wanted = {...place, ...changes};
  if (isAt(wanted)) return;
  place = wanted;
  const {prefix} = place;
  if (byId('prefix').value.toWellFormed() !== prefix) byId('prefix').value = prefix;
  byId('to-data').href = `#data${prefix ? `?${new URLSearchParams({prefix})}` : ''}`;
  drawList();
  keys.again();
}

function amend(changes) {
  opened = null;
  go(changes);
  history.replaceState({place}, '', byId('to-data').href);
}

function turn(changes) {
  if (!changes || isAt({...place, ...changes})) return;
  go(changes);
  history.pushState({place}, '');
}

// A button that leads nowhere is not `disabled`, since it would lose the focus.
function offer(possible) {
  turns = possible;
  for (const button of document.querySelectorAll('.pager button')) button.ariaDisabled = String(!turns[button.id]);
}

function drawKeys(found) {
  place = {...place, start: found.start, back: false};
  if (!isAt(history.state?.place)) history.replaceState({place}, '');
  listed = {...found, prefix: place.prefix};
  drawList();
  if (opened) returnTo(opened);
  return found.rows.some((row) => row.value === null) ? UNREAD_MS : EVERY_MS;
}

// The browser cannot restore the position, since the page has no rows yet when it tries.
function returnTo({href, index, top}) {
  opened = null;
  history.replaceState({place}, '');
  const links = [...byId('keys').querySelectorAll('a')];
  const link = links.find((each) => each.href === href) ?? links[index] ?? links.at(-1);
  if (!link) return;
  link.focus({preventScroll: true});
  scrollBy(0, link.getBoundingClientRect().top - top);
}

// An answer for another prefix is not shown, since the next one may take long, as it does without a leader.
function drawList() {
  const isRead = listed.prefix === place.prefix;
  const {rows = [], covered = 0, of_locks: ofLocks = 0, before = 0, count = 0, start, next = null} = isRead ? listed : {};
  offer({
    first: before > 0 && FIRST,
    previous: before > 0 && {start, back: true},
    next: next !== null && {start: next, back: false},
    last: next !== null && {start: '', back: true},
  });
  const none = place.prefix ? 'No key has this prefix.' : 'The store has no keys.';
  const some = covered < count ? `${number(before + 1)} to ${number(before + covered)} of ` : '';
  const hidden = rows.length < covered ? `, with ${number(covered - rows.length)} hidden` : '';
  say('range', !isRead ? 'Not read yet.' : count ? `${some}${counted(count, 'key')}${hidden}` : none);
  byId('key-table').hidden = rows.length === 0;
  fill(byId('keys'), rows, drawRow);
  byId('folded').hidden = ofLocks === 0;
  say('folded-count', `${counted(ofLocks, 'key')} of locks and elections on this page`);
  say('unfold', place.fold ? 'Show' : 'Hide');
}

function drawRow({key, address, value, create_revision: created, mod_revision: changed, version, lease}) {
  const leased = lease === null ? [] : [make('span', {class: 'about'}, `lease ${lease}`)];
  return make('tr', {},
    make('td', {}, make('a', {href: address, dir: 'auto', title: [key].flat().join('')}, ...marked(key)), ...leased),
    make('td', {}, drawValue(value)),
    make('td', {}, value?.size ?? ''),
    ...Object.entries({'created at revision': created, 'changed at revision': changed, version}).map(([name, each]) => make('td', {'data-name': name}, number(each))));
}

function drawValue(value) {
  if (!value?.text) return make('span', {class: 'aside'}, value === null ? 'is being read …' : 'empty');
  const name = value.is_msgpack ? 'msgpack' : value.is_binary ? 'binary' : '';
  const kind = name ? [make('span', {class: 'kind', dir: 'ltr'}, name), ' '] : [];
  const also = value.as_msgpack ? [make('span', {class: 'aside'}, `  as msgpack: ${value.as_msgpack}`)] : [];
  return make('code', {dir: 'auto'}, ...kind, ...marked(value.text), value.is_cut ? ' …' : '', ...also);
}

byId('keys').addEventListener('click', ({target}) => {
  const link = target.closest('a');
  if (!link) return;
  const row = {href: link.href, index: link.closest('tr').sectionRowIndex, top: link.getBoundingClientRect().top};
  history.replaceState({place, opened: row}, '');
});
byId('unfold').addEventListener('click', () => amend({fold: !place.fold}));
byId('prefix').addEventListener('input', () => amend({prefix: byId('prefix').value.toWellFormed(), ...FIRST}));
byId('search').addEventListener('submit', (event) => {
  event.preventDefault();
  keys.again();
});
for (const button of document.querySelectorAll('.pager button')) {
  button.addEventListener('click', () => turn(turns[button.id]));
}
