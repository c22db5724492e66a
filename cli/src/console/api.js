// Reads from the node, through the console's proxy.

/** Query parameters without the empty ones. */
export const parameters = (values) => String(new URLSearchParams(Object.entries(values).filter(([, value]) => value)));

/** Keeps a number that JavaScript would alter, such as a 64-bit integer or 1.0, as it was written. */
export const exact = (_, value, context) =>
  typeof value === "number" && context && String(value) !== context.source ? JSON.rawJSON(context.source) : value;

/** GETs a route of the node, below /v1. */
export const get = (segments, query = {}, signal) => fetchJson(`api?/v1/${segments.map(encodeURIComponent).join("/")}`, query, signal);

/** GETs a URL of the console's server. An error has `status`, and `lost` if the node gave no answer. */
export async function fetchJson(path, query, signal) {
  const response = await fetch(`${path}?${parameters(query)}`, { signal }).catch((error) => {
    const why = error.name === "TimeoutError" ? "it does not answer" : "`starling ui` has stopped";
    throw Object.assign(new Error(why), { lost: true });
  });
  const body = JSON.parse(await response.text(), exact);
  if (response.ok) return body;
  throw Object.assign(new Error(body.detail), { status: response.status, lost: response.status === 502 });
}

/** Joins the pages of a scan, which can be empty, until there are enough items. */
export async function collect(read, after, enough) {
  const items = [];
  do {
    const page = await read(after, enough - items.length);
    items.push(...page.items);
    after = page.next;
  } while (after && items.length < enough);
  return { items, next: after };
}

/** Bounds the cache, which holds a few pages' worth. It starts anew when it is full. */
const REMEMBERED_MAX = 5000;
const cache = new Map();

/**
 * Reads an optional detail that never changes for its key, once. It is undefined if the node refuses the read.
 * @param {string} key
 * @param {() => Promise<any>} read
 */
export async function remembered(key, read) {
  if (cache.has(key)) return cache.get(key);
  try {
    const value = await read();
    if (cache.size >= REMEMBERED_MAX) cache.clear();
    cache.set(key, value);
    return value;
  } catch (error) {
    if (error.lost) throw error;
  }
}
