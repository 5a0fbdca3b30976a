// Refreshes the live part of a visible page.
'use strict';

const live = document.getElementById('live');
const state = document.getElementById('state');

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
  say('live', 'live');
  setTimeout(look, live.dataset.every * 1000);
  document.addEventListener('visibilitychange', () => say(document.hidden ? 'paused' : 'live', 'live'));
}
