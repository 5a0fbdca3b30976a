// Checks that the node of a visible page is reachable, and refreshes the page's live part.
'use strict';
/* global localizeTimes, localTime, withZone */

const PROBE_INTERVAL_SECONDS = 3;
const PROBE_TIMEOUT_MS = 4000;
// A page waits for other nodes, so it may be slow although this one is reachable.
const REFRESH_SLOW_MS = 8000;
const REFRESH_TIMEOUT_MS = 45000;

const [live, state, outage] = ['live', 'state', 'outage'].map(id => document.getElementById(id));
const intervalMs = (live?.dataset.every ?? PROBE_INTERVAL_SECONDS) * 1000;
const pageTitle = document.title;
const texts = JSON.parse(document.querySelector('meta[name=texts]').content);
let updated = new Date();

// The text with a key, in the language of the page.
function translate(key, values = {}) {
  return (texts[key] ?? key).replace(/\{(\w+)\}/g, (mark, name) => values[name] ?? mark);
}

// A screen reader announces every assignment.
function setText(element, text) {
  if (element.textContent !== text) {
    element.textContent = text;
  }
}

function showOutage(verdict, reason) {
  live?.querySelector('.health')?.remove();
  setText(outage.firstChild, verdict);
  setText(outage.lastChild, translate('script.outage', { reason, time: withZone(localTime(updated).slice(0, -4)) }));
  outage.hidden = false;
  document.title = `${verdict} · ${pageTitle}`;
  setText(state, translate('script.disconnected'));
  state.className = 'lost';
}

function showConnected(mode) {
  outage.hidden = true;
  outage.childNodes.forEach(line => setText(line, ''));
  document.title = pageTitle;
  setText(state, mode && translate(mode === 'live' ? 'script.live' : 'script.paused'));
  state.className = mode;
}

// Whether a refresh would destroy the text selection, the keyboard focus or a filter that is not yet sent.
function isBusy() {
  const selection = document.getSelection();
  const selects = selection && !selection.isCollapsed && live.contains(selection.anchorNode);
  const isEdited = [...live.querySelectorAll('input')].some(field => field.value !== field.defaultValue);
  return selects || isEdited || live.contains(document.activeElement);
}

function request(url, timeoutMs) {
  return fetch(url, { cache: 'no-store', signal: AbortSignal.timeout(timeoutMs) });
}

function unexpected(response) {
  return new Error(translate('script.unexpected', { host: location.host, status: response.status }));
}

// The node serves its icon without credentials, and under overload.
async function probe() {
  const response = await request('/console/icon.svg', PROBE_TIMEOUT_MS);
  if (!(await response.text()).startsWith('<svg')) {
    throw unexpected(response);
  }
}

function update(next) {
  if (!isBusy()) {
    localizeTimes(next);
    live.replaceChildren(...next.childNodes);
    updated = new Date();
    showConnected('live');
    return;
  }
  // The verdict is never paused.
  const [shown, current] = [live, next].map(part => part.querySelector('.health'));
  if (current && shown?.outerHTML !== current.outerHTML) {
    shown?.remove();
    live.prepend(current);
  }
  showConnected('paused');
}

async function refresh() {
  const response = await request(location.href, REFRESH_TIMEOUT_MS);
  const page = new DOMParser().parseFromString(await response.text(), 'text/html');
  if (!page.querySelector('header #state')) {
    throw unexpected(response);
  }
  // With fewer permissions, a page may have no live part.
  if (response.redirected || (response.ok && !page.getElementById('live'))) {
    location.reload();
  } else if (response.ok) {
    update(page.getElementById('live'));
  } else if (response.status === 403) {
    // The page returns when the permission does.
    const notice = page.querySelector('main p');
    notice.className = 'notice';
    live.replaceChildren(notice);
    showConnected('live');
  } else {
    const why = page.querySelector('main p').textContent;
    showOutage(translate('script.out_of_date'), translate('script.refresh_failed', { why }));
  }
}

async function check() {
  const { host } = location;
  const slow = setTimeout(showOutage, REFRESH_SLOW_MS, translate('script.not_responding'), translate('script.slow', { host }));
  try {
    await probe();
    await (live ? refresh() : showConnected(''));
  } catch (error) {
    const failure = translate(error.name === 'TypeError' ? 'script.connection_failed' : 'script.timed_out', { host });
    showOutage(translate('script.unreachable'), error.name === 'Error' ? error.message : failure);
  }
  clearTimeout(slow);
}

async function poll() {
  if (!document.hidden) {
    await check();
  }
  setTimeout(poll, intervalMs);
}

showConnected(live ? 'live' : '');
setTimeout(poll, intervalMs);
