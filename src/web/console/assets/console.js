// @ts-check
// What the console adds if it has JavaScript: live updates, copying of commands, the local time zone, protection from double clicks, and the key "/".
// biome-ignore lint/suspicious/noRedundantUseStrict: this is no module.
'use strict';

// During an outage, hundreds of users may have the page with their own clusters open.
const POLL_MS = document.querySelector('[data-rare-updates]') ? 30000 : 2000;
// The title of a hidden tab has the number of critical incidents.
const HIDDEN_POLL_MS = 30000;
// An update would end a selection of text.
const SELECTION_MS = 6000;
const ANNOUNCEMENT_MS = 10000;
// After this time without a response, a form can be sent again.
const RESUBMIT_MS = 15000;

let updated = Date.now();
let announced = 0;
let isUpdating = false;
let isSignedOut = false;

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

const summary = () => [...document.querySelectorAll('#no-quorum strong, [data-summary]')].map((it) => it.textContent).join(' ');
let lastSummary = summary();

function tick() {
  if (isSignedOut || (document.hidden && Date.now() - updated < HIDDEN_POLL_MS)) return;
  if (!isUpdating && (!getSelection()?.toString() || Date.now() - updated > SELECTION_MS)) {
    isUpdating = true;
    element('live').dispatchEvent(new Event('update'));
  }
  const seconds = Math.round((Date.now() - updated) / 1000);
  element('age').textContent = seconds < 120 ? `${seconds} seconds` : `${Math.round(seconds / 60)} minutes`;
}

/** @param {Event} event */
function checkResponse(event) {
  const { response, text } = /** @type {CustomEvent} */ (event).detail.ctx;
  isSignedOut = response.status === 401;
  element('signed-out').hidden = !isSignedOut;
  if (isSignedOut) document.title = 'Signed out';
  // A proxy may respond with a page of its own.
  if (!text.includes('<div id="live"')) return event.preventDefault();
  updated = Date.now();
}

function finishUpdate() {
  isUpdating = false;
  element('offline').hidden = isSignedOut || Date.now() - updated < POLL_MS * 2;
  if (summary() !== lastSummary && Date.now() - announced > ANNOUNCEMENT_MS) {
    [lastSummary, announced] = [summary(), Date.now()];
    element('announcement').textContent = lastSummary;
  }
}

document.documentElement.classList.toggle('can-copy', Boolean(navigator.clipboard));

// The server shows times in the zone of this cookie. If the cookie is new, the page was made without it.
const localZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
const zoneCookie = `muster-console-zone=${localZone}`;
const hasZoneCookie = () => document.cookie.split('; ').includes(zoneCookie);
if (!hasZoneCookie()) {
  // biome-ignore lint/suspicious/noDocumentCookie: the Cookie Store API needs HTTPS.
  document.cookie = `${zoneCookie}; path=/console; max-age=31536000; samesite=lax${location.protocol === 'https:' ? '; Secure' : ''}`;
  const shownZone = document.documentElement.dataset.zone;
  if (hasZoneCookie() && shownZone && shownZone !== localZone) location.reload();
}

// A double click would send a change twice, and the second response would report a conflict with the first.
let submitted = 0;
document.addEventListener('submit', (event) => {
  if (!(event.target instanceof HTMLFormElement) || event.target.method !== 'post') return;
  if (Date.now() - submitted < RESUBMIT_MS) event.preventDefault();
  else submitted = Date.now();
});
// The back button can restore this page with its variables.
addEventListener('pageshow', () => {
  submitted = 0;
});

document.addEventListener('click', async ({ target }) => {
  if (!(target instanceof HTMLElement) || !target.matches('.copy')) return;
  await navigator.clipboard.writeText(target.previousElementSibling?.textContent ?? '');
  target.firstChild?.replaceWith('Copied');
});

document.addEventListener('keydown', (event) => {
  const search = document.querySelector('input[type=search]');
  if (event.key !== '/' || !(search instanceof HTMLElement) || document.activeElement !== document.body) return;
  event.preventDefault();
  search.focus();
});

if (element('live').hasAttribute('hx-get')) {
  document.addEventListener('htmx:after:request', checkResponse);
  document.addEventListener('htmx:finally:request', finishUpdate);
  document.addEventListener('visibilitychange', tick);
  setInterval(tick, POLL_MS);
}
