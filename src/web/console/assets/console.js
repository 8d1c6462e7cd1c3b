// @ts-check
// What the console adds if it has JavaScript: live updates, a warning if Muster does not respond, copying of commands, the local time zone, and the key "/".
// biome-ignore lint/suspicious/noRedundantUseStrict: this is no module.
'use strict';

const POLL_MS = 2000;
// For pages that are costly, or that hundreds of users have open during an outage. Also for a hidden tab, whose title has the number of critical incidents.
const RARE_POLL_MS = 30000;
// An update would end a selection of text.
const SELECTION_MS = 6000;
const ANNOUNCEMENT_MS = 10000;
// A notice is about a moment. It goes when the page says something new, but not before it can be read.
const NOTICE_MIN_MS = 5000;
const NOTICE_MAX_MS = 30000;
// A load balancer that takes turns sends a ping to each of five replicas so soon that a hanging one is noticed within five seconds.
const PING_MS = 500;
const PING_TIMEOUT_MS = 2500;
const UPDATE_LATE_MS = 3500;

const hasRareUpdates = Boolean(document.querySelector('[data-rare-updates]'));

let updated = Date.now();
let answered = Date.now();
// When a ping has last timed out.
let timedOut = 0;
// When the oldest update without a response was requested; 0 if there is none.
let waitingSince = 0;
let announced = 0;
let isUnreachable = false;
let isUpdating = false;
let isSignedOut = false;

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

const summary = () => [...document.querySelectorAll('#no-quorum strong, [data-summary]')].map((it) => it.textContent).join(' ');
const [firstSummary, loaded] = [summary(), Date.now()];
let lastSummary = firstSummary;

function tick() {
  // A failed update is repeated soon, because the warning stays until one succeeds.
  const isRare = document.hidden || (hasRareUpdates && waitingSince === 0);
  if (isSignedOut || (isRare && Date.now() - updated < RARE_POLL_MS)) return;
  if (!isUpdating && (!getSelection()?.toString() || Date.now() - updated > SELECTION_MS)) {
    isUpdating = true;
    waitingSince ||= Date.now();
    element('live').dispatchEvent(new Event('update'));
  }
}

async function ping() {
  if (document.hidden || isSignedOut) return;
  const signal = AbortSignal.timeout(PING_TIMEOUT_MS);
  const response = await fetch('/console/assets/icon.svg', { method: 'HEAD', cache: 'no-store', signal }).catch(() => null);
  if (response?.ok) answered = Date.now();
  else if (signal.aborted) timedOut = Date.now();
  // A single refusal is normal while a load balancer replaces a replica. A timeout counts even if other replicas answer.
  isUnreachable = Date.now() - answered >= PING_TIMEOUT_MS || Date.now() - timedOut < 2 * PING_TIMEOUT_MS;
  showAge();
}

function showAge() {
  const isLate = waitingSince > 0 && Date.now() - waitingSince > UPDATE_LATE_MS;
  element('offline').hidden = isSignedOut || !(isUnreachable || isLate);

  const seconds = Math.round((Date.now() - updated) / 1000);
  const age = seconds < 120 ? `${seconds} seconds` : `${Math.round(seconds / 60)} minutes`;
  for (const place of document.querySelectorAll('.age')) place.textContent = age;
  document.getElementById('loaded')?.toggleAttribute('hidden', seconds < 120);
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
  waitingSince = 0;
}

function finishUpdate() {
  isUpdating = false;
  showAge();
  if (Date.now() - loaded > (summary() === firstSummary ? NOTICE_MAX_MS : NOTICE_MIN_MS)) document.getElementById('notice')?.remove();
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

document.addEventListener('click', async ({ target }) => {
  if (!(target instanceof HTMLElement) || !target.matches('.copy')) return;
  await navigator.clipboard.writeText(target.previousElementSibling?.textContent ?? '');
  for (const button of document.querySelectorAll('.copy')) button.firstChild?.replaceWith(button === target ? 'Copied' : 'Copy');
});

document.addEventListener('keydown', (event) => {
  const search = document.querySelector('input[type=search]');
  if (event.key !== '/' || !(search instanceof HTMLElement) || document.activeElement !== document.body) return;
  event.preventDefault();
  search.focus();
});

setInterval(ping, PING_MS);
setInterval(showAge, PING_MS);

if (element('live').hasAttribute('hx-get')) {
  document.addEventListener('htmx:after:request', checkResponse);
  document.addEventListener('htmx:finally:request', finishUpdate);
  document.addEventListener('visibilitychange', tick);
  setInterval(tick, POLL_MS);
}
