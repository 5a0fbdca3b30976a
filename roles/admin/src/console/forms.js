// Sends a form in the background and shows its review, so that its text and files stay on the page.
'use strict';

const SUBMIT_TIMEOUT_MS = 90000;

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
      fail('You are not signed in, or your key may not make this change.');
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
}
