// @ts-check
// A double click would send a form twice, and the second response would report a conflict with the first.
// biome-ignore lint/suspicious/noRedundantUseStrict: this is no module.
'use strict';

// After this time without a response, a form can be sent again.
const RESUBMIT_MS = 15000;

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
