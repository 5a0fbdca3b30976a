// Checks that the node of a visible page is reachable, and refreshes the page's live part.
'use strict';
/* global localizeTimes, localTime, withZone */

const PROBE_INTERVAL_SECONDS = 3;
const PROBE_TIMEOUT_MS = 4000;
// A page waits for other nodes, so it may be slow although this one is reachable.
const REFRESH_SLOW_MS = 8000;
const REFRESH_TIMEOUT_MS = 45000;
// A timer may fire a moment before the wall clock agrees.
const EARLY_MS = 100;

const [live, state, outage] = ['live', 'state', 'outage'].map(id => document.getElementById(id));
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
  const time = localTime(updated).slice(11, -4);
  setText(state, translate({ live: 'script.live', paused: 'script.paused', still: 'script.as_of' }[mode], { time }));
  state.className = mode;
}

// Whether a refresh would destroy the text selection or a filter that is not yet sent.
function isBusy() {
  const selection = document.getSelection();
  const selects = selection && !selection.isCollapsed && live.contains(selection.anchorNode);
  return selects || [...live.querySelectorAll('input')].some(field => field.value !== field.defaultValue);
}

// Tells a control from the others, also after a refresh.
function identity(control) {
  return [control.tagName, control.name, control.getAttribute('href'), control.form?.getAttribute('action')].join(' ');
}

function replaceKeepingFocus(next) {
  const focused = live.contains(document.activeElement) ? document.activeElement : null;
  const twins = () => [...live.querySelectorAll(focused.tagName)].filter(control => identity(control) === identity(focused));
  const position = focused && twins().indexOf(focused);
  const caret = [focused?.selectionStart, focused?.selectionEnd];
  live.replaceChildren(...next.childNodes);
  const successor = focused && twins()[position];
  successor?.focus({ preventScroll: true });
  if (typeof caret[0] === 'number') {
    successor?.setSelectionRange(...caret);
  }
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
    replaceKeepingFocus(next);
    live.dataset.every = next.dataset.every;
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
    if (!live) {
      showConnected('still');
    } else if (!outage.hidden || new Date() - updated >= live.dataset.every * 1000 - EARLY_MS) {
      await refresh();
    }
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
  schedulePoll();
}

// A large list is refreshed less often than its node is probed.
function schedulePoll() {
  setTimeout(poll, Math.min(live?.dataset.every ?? Infinity, PROBE_INTERVAL_SECONDS) * 1000);
}

// The script for times follows this one.
addEventListener('DOMContentLoaded', () => showConnected(live ? 'live' : 'still'));
schedulePoll();
