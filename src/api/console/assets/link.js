// Addresses of pages: `#/explain?resource=document:plan&store=acme`. All of it stands behind `#`, which browsers send to
// no server. An address holds what a form holds, and never the key.

import { keyring } from "./api.js";

/** The most characters behind `#`. */
export const LONGEST_LINK = 8192;

/** The page that the address names, and its values by name. */
export function here() {
  const [, page, query] = /^(?:#\/?)?([^?]*)\??(.*)$/s.exec(location.hash);
  return { page, values: Object.fromEntries(new URLSearchParams(query)) };
}

/** The address of a page. It names the store, since the tab that opens it may be in another. Empty values are left out. */
export function linkTo(page, values = {}) {
  const given = Object.entries({ store: keyring.store().name, ...values }).filter(([, value]) => value);
  // These may stand in a fragment as they are, and names are easier to read with them.
  const query = String(new URLSearchParams(given)).replace(/%(3A|2F|40)/g, decodeURIComponent);
  return `#/${page}${query && `?${query}`}`;
}

/**
 * Puts the values of the open page into its address, so that a reload and a copy of it show the same. With `isStep`, the
 * browser's button "back" returns to the address before. Returns false if they are too long; the address then has none.
 */
export function remember(values, isStep = false) {
  const { page } = here();
  const link = linkTo(page, values);
  const fits = link.length <= LONGEST_LINK;
  const address = fits ? link : linkTo(page);
  try {
    if (address !== location.hash) history[isStep ? "pushState" : "replaceState"](history.state, "", address);
  } catch {
    // Safari allows 100 changes in 10 seconds. The next one that it takes has everything.
  }
  document.querySelector(`#nav [data-page="${CSS.escape(page)}"]`)?.setAttribute("href", address);
  return fits;
}
