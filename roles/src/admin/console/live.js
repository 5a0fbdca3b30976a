// Refreshes the live part of a visible page. On a service's page, it also logs the publishers and
// subscribers that appear or disappear.
'use strict';

const live = document.getElementById('live');
const state = document.getElementById('state');
const diary = document.getElementById('diary');
const ENTRIES_MAX = 50;

function parties(root) {
  const found = new Map();
  for (const table of root.querySelectorAll('[data-diary]')) {
    for (const row of table.querySelectorAll('[data-key]')) {
      found.set(`${table.dataset.diary} ${row.dataset.key}`, { row, kind: table.dataset.diary });
    }
  }
  return found;
}

// The lists that are shown in full. A truncated list cannot show which entries changed.
function whole(root) {
  return new Set(Array.from(root.querySelectorAll('[data-whole]'), (list) => list.dataset.whole));
}

function note(kind, row, came) {
  const entry = document.createElement('li');
  const when = document.createElement('span');
  when.className = 'when';
  when.textContent = new Date().toLocaleTimeString();
  const what = document.createElement('span');
  what.className = came ? 'came' : 'went';
  what.textContent = `${came ? '+' : '−'} ${row.dataset.name}`;
  const which = document.createElement('span');
  which.className = 'soft';
  which.textContent = kind;
  entry.append(when, what, which);
  const entries = diary.querySelector('ol');
  entries.prepend(entry);
  while (entries.children.length > ENTRIES_MAX) {
    entries.lastChild.remove();
  }
  diary.querySelector('.none').hidden = true;
}

function compare(next) {
  const [before, after] = [parties(live), parties(next)];
  const lists = [whole(live), whole(next)];
  const told = (kind) => lists.every((list) => list.has(kind));
  for (const [key, { row, kind }] of after) {
    if (!before.has(key) && told(kind)) {
      row.classList.add('new');
      note(kind, row, true);
    }
  }
  for (const [key, { row, kind }] of before) {
    if (!after.has(key) && told(kind)) {
      note(kind, row, false);
    }
  }
}

// Whether a refresh would destroy the text selection or the keyboard focus.
function busy() {
  const selection = document.getSelection();
  const selects = selection && !selection.isCollapsed && live.contains(selection.anchorNode);
  return selects || (live.contains(document.activeElement) && document.activeElement !== live);
}

async function refresh() {
  const answer = await fetch(location.href, { cache: 'no-store' });
  if (answer.redirected) {
    location.reload();
    return false;
  }
  if (!answer.ok) {
    throw new Error(answer.statusText);
  }
  const page = new DOMParser().parseFromString(await answer.text(), 'text/html');
  const next = page.getElementById('live');
  if (busy()) {
    return false;
  }
  if (diary) {
    compare(next);
  }
  live.replaceChildren(...next.childNodes);
  return true;
}

function say(text, name) {
  if (state.textContent !== text) {
    state.textContent = text;
    state.className = name;
  }
}

async function look() {
  if (!document.hidden) {
    try {
      say((await refresh()) ? 'live' : 'paused', 'live');
    } catch {
      say('disconnected', 'lost');
    }
  }
  setTimeout(look, live.dataset.every * 1000);
}

if (live) {
  if (diary) {
    diary.hidden = false;
  }
  say('live', 'live');
  setTimeout(look, live.dataset.every * 1000);
  document.addEventListener('visibilitychange', () => say(document.hidden ? 'paused' : 'live', 'live'));
}
