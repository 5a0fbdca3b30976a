// Leaves a page as soon as its user is no longer signed in.
'use strict';
/* exported hasSignInEnded */

const SIGN_IN_CHECK_INTERVAL_MS = 500;
const SIGN_IN_CHECK_TIMEOUT_MS = 4000;
// The response to a form may bring the next ticket, as after a change of the password.
const FORM_RESPONSE_WAIT_MS = 10000;

let hasSignInEnded = false;

function watchSignIn({ user, through, page }) {
  let pausedUntil = 0;

  // Returns `null` for nobody. A node that cannot tell ends nothing.
  async function currentUser() {
    const response = await fetch('/console/signed-in', {
      cache: 'no-store', redirect: 'manual', signal: AbortSignal.timeout(SIGN_IN_CHECK_TIMEOUT_MS),
    });
    const isRefused = response.type === 'opaqueredirect' || [401, 403].includes(response.status);
    if (isRefused && through === 'proxy') {
      return null;
    }
    return response.ok ? (await response.json()).user : user;
  }

  async function checkSignIn() {
    const current = await currentUser().catch(() => user);
    if (current === user || hasSignInEnded || performance.now() < pausedUntil) {
      return;
    }
    hasSignInEnded = true;
    // The next page may take a while.
    document.getElementById('content').hidden = true;
    // A proxy has its own sign-in page.
    const needsForm = current === null && through === 'ticket';
    location.replace(needsForm ? `/console/sign-in?next=${encodeURIComponent(page)}` : page);
  }

  async function watch() {
    await checkSignIn();
    setTimeout(watch, SIGN_IN_CHECK_INTERVAL_MS);
  }

  addEventListener('submit', ({ target, defaultPrevented }) => {
    if (target.method === 'post' && !defaultPrevented) {
      pausedUntil = performance.now() + FORM_RESPONSE_WAIT_MS;
    }
  });
  // A browser slows the timers of a hidden page, and may keep a page for Back.
  addEventListener('visibilitychange', () => document.hidden || checkSignIn());
  addEventListener('pageshow', ({ persisted }) => persisted && location.reload());
  setTimeout(watch, SIGN_IN_CHECK_INTERVAL_MS);
}

document.querySelectorAll('#signed-in[data-through]').forEach(({ dataset }) => watchSignIn(dataset));
