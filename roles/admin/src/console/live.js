// Checks that the node of a visible page is reachable, and refreshes the page's live part.
'use strict';

const PROBE_INTERVAL_SECONDS = 3;
const PROBE_TIMEOUT_MS = 4000;
// A page waits for other nodes, so it may be slow although this one is reachable.
const REFRESH_SLOW_MS = 8000;
const REFRESH_TIMEOUT_MS = 45000;

const [live, state, outage] = ['live', 'state', 'outage'].map(id => document.getElementById(id));
const intervalMs = (live?.dataset.every ?? PROBE_INTERVAL_SECONDS) * 1000;
const pageTitle = document.title;
let updated = new Date();

// A screen reader announces every assignment.
function setText(element, text) {
  if (element.textContent !== text) {
    element.textContent = text;
  }
}

function showOutage(verdict, reason) {
  live?.querySelector('.health')?.remove();
  setText(outage.firstChild, verdict);
  setText(outage.lastChild, `${reason}. This page shows the state of ${updated.toLocaleString()}. Retrying…`);
  outage.hidden = false;
  document.title = `${verdict} · ${pageTitle}`;
  setText(state, 'disconnected');
  state.className = 'lost';
}

function showConnected(text) {
  outage.hidden = true;
  outage.childNodes.forEach(line => setText(line, ''));
  document.title = pageTitle;
  setText(state, text);
  state.className = text;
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
  return new Error(`${location.host} returned HTTP ${response.status} instead of the console`);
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
    showOutage('Page out of date', `The request failed: ${page.querySelector('main p').textContent}`);
  }
}

async function check() {
  const slow = setTimeout(showOutage, REFRESH_SLOW_MS, 'Node not responding', `${location.host} has not sent the page yet`);
  try {
    await probe();
    await (live ? refresh() : showConnected(''));
  } catch (error) {
    const failure = error.name === 'TypeError' ? 'failed' : 'timed out';
    showOutage('Node unreachable', error.name === 'Error' ? error.message : `The connection to ${location.host} ${failure}`);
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
