// @ts-check
// What the console adds if it has JavaScript: live updates, copying of commands, and the key "/".
// biome-ignore lint/suspicious/noRedundantUseStrict: this is no module.
'use strict';

const RECONNECT_MS = 2000;
// The server sends an event every five seconds.
const SILENCE_MS = 12000;
const ANNOUNCEMENT_MS = 10000;

/** @type {EventSource | null} */
let source = null;
let heard = Date.now();
let updated = Date.now();
let announced = 0;
let isUpdating = false;
let isSignedOut = false;

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

const summary = () => [...document.querySelectorAll('#no-quorum strong, [data-summary]')].map((it) => it.textContent).join(' ');
let lastSummary = summary();

function update() {
  // An update would end a selection of text.
  if (isUpdating || (getSelection()?.toString() && Date.now() - updated < SILENCE_MS / 2)) return;
  isUpdating = true;
  element('live').dispatchEvent(new Event('update'));
}

function disconnect() {
  source?.close();
  source = null;
}

// Browsers allow few connections to a host, so hidden pages have none.
function tick() {
  if (document.hidden || isSignedOut) return disconnect();
  if (source && Date.now() - heard > SILENCE_MS) {
    disconnect();
    update();
  }
  if (!source) {
    heard = Date.now();
    source = new EventSource('/console/live');
    source.onmessage = () => { heard = Date.now(); update(); };
    source.onerror = () => { disconnect(); update(); };
  }
  const seconds = Math.round((Date.now() - updated) / 1000);
  element('age').textContent = seconds < 120 ? `${seconds} seconds` : `${Math.round(seconds / 60)} minutes`;
}

/** @param {Event} event */
function checkResponse(event) {
  const { response, text } = /** @type {CustomEvent} */ (event).detail.ctx;
  isSignedOut = response.status === 401;
  element('signed-out').hidden = !isSignedOut;
  // A proxy may respond with a page of its own.
  if (!text.includes('<div id="live"')) return event.preventDefault();
  updated = Date.now();
}

function finishUpdate() {
  isUpdating = false;
  element('offline').hidden = isSignedOut || Date.now() - updated < RECONNECT_MS * 2;
  if (summary() !== lastSummary && Date.now() - announced > ANNOUNCEMENT_MS) {
    [lastSummary, announced] = [summary(), Date.now()];
    element('announcement').textContent = lastSummary;
  }
}

document.documentElement.classList.toggle('can-copy', Boolean(navigator.clipboard));

document.addEventListener('click', async ({ target }) => {
  if (!(target instanceof HTMLElement) || !target.matches('.copy')) return;
  await navigator.clipboard.writeText(target.previousElementSibling?.textContent ?? '');
  target.textContent = 'Copied';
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
  setInterval(tick, RECONNECT_MS);
  tick();
}
