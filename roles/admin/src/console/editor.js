// Keeps an edit of a configuration entry safe. The form is sent in the background, so it stays on the
// page after any failure, and the tab stores a draft until it is published or discarded.
'use strict';

const DRAFT_PREFIX = 'draft ';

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
  const [review, restored] = ['review', 'restored'].map(id => document.getElementById(id));
  let saved = snapshot();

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

  function onStored(sent) {
    saved = sent;
    onEdit();
  }

  sendInBackground(form, { snapshot, onEdit, onStored });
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
