// Sends each form once. Those for configuration entries are sent in the background, so their text and files stay on
// the page after a review or a failure.
'use strict';
/* global hasSignInEnded, translate */

const UNSAVED_PREFIX = 'draft ';
const pageUser = document.getElementById('signed-in')?.dataset.user;
// The next user of the tab must not get this user's text.
const ownPrefix = `${UNSAVED_PREFIX}${pageUser} `;
const STORE_DELAY_MS = 500;
const SUBMIT_TIMEOUT_MS = 90000;
const RESEND_DELAY_MS = 15000;

// `snapshot` returns a value that changes with the fields. `onStored` receives the one that was sent.
function sendInBackground(form, { snapshot, onEdit, onStored }) {
  const [review, failure] = ['review', 'failure'].map(id => document.getElementById(id));
  let isSending = false;

  function fail(why) {
    failure.querySelector('span').textContent = why;
    failure.hidden = false;
    failure.scrollIntoView({ block: 'nearest' });
  }

  async function send(button) {
    const sent = snapshot();
    const fields = new FormData(form);
    const body = form.enctype === 'multipart/form-data' ? fields : new URLSearchParams(fields);
    if (button?.name) {
      body.set(button.name, button.value);
    }
    const target = button?.getAttribute('formaction') ?? form.action;
    const response = await fetch(target, { method: 'POST', body, signal: AbortSignal.timeout(SUBMIT_TIMEOUT_MS) });
    // A proxy may redirect to its own sign-in page, which confirms nothing.
    if (response.redirected && new URL(response.url).searchParams.has('done')) {
      onStored?.(sent);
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
      fail(translate('script.denied'));
    } else {
      const why = page.querySelector('main p')?.textContent ?? `HTTP ${response.status}`;
      fail(translate('script.submit_failed', { why }));
    }
  }

  form.addEventListener('input', onEdit);
  form.addEventListener('submit', async event => {
    event.preventDefault();
    if (isSending) {
      return;
    }
    form.ariaBusy = isSending = failure.hidden = true;
    await send(event.submitter).catch(() => fail(translate('script.no_response')));
    form.ariaBusy = isSending = false;
  });
}

// The browser may refuse storage, or have no room.
function withStorage(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null;
  }
}

// Unsaved text may hold passwords.
function removeUnsaved(isKept = () => false) {
  withStorage(storage => Object.keys(storage)
    .filter(name => name.startsWith(UNSAVED_PREFIX) && !isKept(name))
    .forEach(name => storage.removeItem(name)));
}

let storeTimer = null;

function cancelStore() {
  clearTimeout(storeTimer);
  storeTimer = null;
}

// The tab stores unsaved text until it is sent or discarded.
function guardEditor(form) {
  const fields = () => Object.fromEntries(new FormData(form));
  const snapshot = () => JSON.stringify(fields());
  const { namespace, group, dataId, release } = fields();
  const name = ownPrefix + [namespace, group, dataId].join('/') + (release ? `/${release}` : '');
  const [review, restored] = ['review', 'restored'].map(id => document.getElementById(id));
  let saved = snapshot();

  function fill(json) {
    for (const [field, value] of Object.entries(JSON.parse(json))) {
      form.elements[field].value = value;
    }
    // The list may no longer have the namespace.
    const { namespace: list, otherNamespace: other } = form.elements;
    if (other && list.selectedIndex < 0) {
      other.value ||= JSON.parse(json).namespace;
      list.selectedIndex = 0;
    }
    form.elements.content.dispatchEvent(new Event('input', { bubbles: true }));
  }

  function store() {
    cancelStore();
    const unsaved = snapshot();
    withStorage(storage => {
      storage.removeItem(name);
      if (pageUser && unsaved !== saved) {
        storage.setItem(name, unsaved);
      }
    });
  }

  // A review holds only for the text that it shows. Storing copies the whole text, so it waits for a pause.
  function onEdit() {
    review.querySelector('.reviewed')?.remove();
    cancelStore();
    storeTimer = setTimeout(store, STORE_DELAY_MS);
  }

  function onStored(sent) {
    saved = sent;
    onEdit();
    store();
  }

  sendInBackground(form, { snapshot, onEdit, onStored });
  restored.querySelector('button').addEventListener('click', () => {
    fill(saved);
    review.replaceChildren();
    restored.hidden = true;
  });
  ['visibilitychange', 'pagehide'].forEach(type => addEventListener(type, () => storeTimer && store()));
  addEventListener('beforeunload', event => {
    if (snapshot() !== saved && !hasSignInEnded) {
      event.preventDefault();
    }
  });
  // The stored form has the MD5 that it is based on, so a change in between still shows as a conflict.
  const stored = withStorage(storage => storage.getItem(name));
  if (stored && stored !== saved) {
    fill(stored);
    const id = fields().otherNamespace || fields().namespace;
    restored.querySelector('span').textContent = id === namespace ? '' : translate('script.restored_namespace', { id });
    restored.hidden = false;
  }
}

// A preview holds only for the fields that it was made of.
function removePreview() {
  document.querySelector('.reviewed')?.remove();
}

function guardBatch(form) {
  let edits = 0;

  function onEdit() {
    edits += 1;
    removePreview();
  }

  sendInBackground(form, { snapshot: () => edits, onEdit });
}

// The node closes the connection of a larger upload, and a browser then shows no reason.
function checkUploadSize({ target: field }) {
  const { countMax, bytesMax, tooLarge } = field.dataset;
  const bytes = [...field.files].reduce((sum, file) => sum + file.size, 0);
  field.setCustomValidity(field.files.length > Number(countMax) || bytes > Number(bytesMax) ? tooLarge : '');
  field.reportValidity();
}

function trackSelection(all) {
  const boxes = [...all.form.querySelectorAll('[name=entry]')];

  function show() {
    const count = boxes.filter(box => box.checked).length;
    all.checked = count === boxes.length;
    all.indeterminate = count > 0 && !all.checked;
    all.form.querySelectorAll('button').forEach(button => { button.disabled = count === 0; });
  }

  all.parentElement.hidden = false;
  all.addEventListener('change', () => boxes.forEach(box => { box.checked = all.checked; }));
  all.form.addEventListener('change', show);
  // The browser restores the selection when the user comes back.
  addEventListener('pageshow', show);
}

// A second click would cancel the response to the first, and repeat its change.
function sendOnce(event) {
  const { target: form } = event;
  if (event.defaultPrevented || form.method !== 'post') {
    return;
  }
  if (form.ariaBusy === 'true') {
    event.preventDefault();
    return;
  }
  form.ariaBusy = true;
  // The user may stop the request.
  setTimeout(() => { form.ariaBusy = false; }, RESEND_DELAY_MS);
}

addEventListener('submit', sendOnce);
addEventListener('pageshow', () => [...document.forms].forEach(form => { form.ariaBusy = null; }));
if (pageUser) {
  removeUnsaved(name => name.startsWith(ownPrefix));
}
// Otherwise the browser suggests what was typed, and restores it after Back, for any user.
document.querySelectorAll('form[method=post] :is(textarea, input:not([type]), [type=text]):not([autocomplete])')
  .forEach(field => { field.autocomplete = 'off'; });
document.querySelectorAll('form.batch').forEach(guardBatch);
document.querySelectorAll('form.selection #all').forEach(trackSelection);
document.querySelector('form.batch [type=file]')?.addEventListener('change', checkUploadSize);
document.querySelector('form.export')?.addEventListener('input', removePreview);
document.querySelectorAll('form.editor').forEach(guardEditor);
document.querySelector('form[action$="/sign-out"]')?.addEventListener('submit', () => {
  cancelStore();
  removeUnsaved();
});
