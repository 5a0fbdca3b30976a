// Keeps an edit of a configuration entry safe. The form is sent in the background, so it stays on the
// page after any failure, and the tab stores a draft until it is published or discarded.
'use strict';

const DRAFT_PREFIX = 'draft ';
const SUBMIT_TIMEOUT_MS = 90000;

// The browser may refuse storage, or have no room.
function withStorage(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null;
  }
}

function guardEditor(form) {
  const fields = () => Object.fromEntries(new FormData(form));
  const snapshot = () => JSON.stringify(fields());
  const { namespace, group, dataId, release } = fields();
  const name = DRAFT_PREFIX + (dataId && [namespace, group, dataId].join('/')) + (release ? `/${release}` : '');
  const [review, failure, restored] = ['review', 'failure', 'restored'].map(id => document.getElementById(id));
  let saved = snapshot();
  let isSending = false;

  function fill(json) {
    for (const [field, value] of Object.entries(JSON.parse(json))) {
      form.elements[field].value = value;
    }
  }

  // A review holds only for the text that it shows.
  function onEdit() {
    review.querySelector('.reviewed')?.remove();
    withStorage(storage => {
      storage.removeItem(name);
      if (snapshot() !== saved) {
        storage.setItem(name, snapshot());
      }
    });
  }

  function fail(why) {
    failure.querySelector('span').textContent = why;
    failure.hidden = false;
    failure.scrollIntoView({ block: 'nearest' });
  }

  async function send(button) {
    const sent = snapshot();
    const body = new URLSearchParams(fields());
    if (button?.name) {
      body.set(button.name, button.value);
    }
    const target = button?.getAttribute('formaction') ?? form.action;
    const response = await fetch(target, { method: 'POST', body, signal: AbortSignal.timeout(SUBMIT_TIMEOUT_MS) });
    // A proxy may redirect to its own sign-in page, which confirms nothing.
    if (response.redirected && new URL(response.url).searchParams.has('done')) {
      saved = sent;
      onEdit();
      location.assign(response.url);
      return;
    }
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    const result = page.getElementById('review');
    if (result) {
      review.replaceChildren(...result.childNodes);
      review.scrollIntoView();
      if (snapshot() !== sent) {
        onEdit();
      }
    } else if ([401, 403].includes(response.status)) {
      fail('You are not signed in, or your key may not change this entry.');
    } else {
      fail(`The request failed: ${page.querySelector('main p')?.textContent ?? `HTTP ${response.status}`}.`);
    }
  }

  form.addEventListener('input', onEdit);
  form.addEventListener('submit', async event => {
    event.preventDefault();
    if (isSending) {
      return;
    }
    form.ariaBusy = isSending = failure.hidden = true;
    await send(event.submitter).catch(() => fail('The node did not respond.'));
    form.ariaBusy = isSending = false;
  });
  restored.querySelector('button').addEventListener('click', () => {
    fill(saved);
    onEdit();
    review.replaceChildren();
    restored.hidden = true;
  });
  addEventListener('beforeunload', event => {
    if (snapshot() !== saved) {
      event.preventDefault();
    }
  });
  // The draft has the MD5 that it is based on, so a change in between still shows as a conflict.
  const draft = withStorage(storage => storage.getItem(name));
  if (draft && draft !== saved) {
    fill(draft);
    restored.hidden = false;
  }
}

document.querySelectorAll('form.editor').forEach(guardEditor);
// Drafts may hold passwords.
document.querySelector('form[action$="/sign-out"]')?.addEventListener('submit', () => withStorage(storage => {
  Object.keys(storage).filter(name => name.startsWith(DRAFT_PREFIX)).forEach(name => storage.removeItem(name));
}));
