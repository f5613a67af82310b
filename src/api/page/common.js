// What every part of the page uses. Names come from anybody: they are only ever text here, never markup.

export const at = (id) => document.getElementById(id);

export function make(tag, properties = {}, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

/** What a failed answer says. */
export async function reasonOf(answer) {
  const text = await answer.text();
  let reason = text;
  try { reason = JSON.parse(text).message; } catch { /* It is no answer of ours. */ }
  return Object.assign(new Error(reason || `${answer.status} ${answer.statusText}`), { status: answer.status });
}

export async function ask(path, method = "GET", body = undefined, signal = undefined) {
  const answer = await fetch(path, { method, body, signal }).catch((error) => {
    if (error instanceof TypeError) document.dispatchEvent(new Event("unanswered"));
    throw error;
  });
  if (answer.status === 401) document.dispatchEvent(new Event("refused"));
  if (!answer.ok) throw await reasonOf(answer);
  const text = await answer.text();
  return text ? JSON.parse(text) : null;
}

const states = new WeakMap();

/**
 * Makes the lines of a list those of `items`, and touches only what has changed: whoever reads, or has opened a menu, is not
 * disturbed.
 */
export function renewLines(list, items, key, line) {
  const had = new Map([...list.children].map((node) => [states.get(node)?.key, node]));
  const lines = items.map((item) => {
    const state = { key: key(item), text: JSON.stringify(item) };
    const old = had.get(state.key);
    if (old && (states.get(old).text === state.text || old.querySelector("[aria-expanded=true]"))) return old;
    const made = line(item);
    states.set(made, state);
    const used = old ? [...old.querySelectorAll("button")].indexOf(document.activeElement) : -1;
    if (used >= 0) {
      old.replaceWith(made);
      made.querySelectorAll("button")[used]?.focus();
    }
    return made;
  });
  lines.forEach((made, place) => { if (list.children[place] !== made) list.insertBefore(made, list.children[place] ?? null); });
  while (list.children.length > lines.length) list.lastChild.remove();
}

export function bytes(count) {
  if (count === null) return "?";
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  let unit = 0;
  while (count >= 1000 && unit < units.length - 1) { count /= 1000; unit += 1; }
  return `${count < 10 && unit ? count.toFixed(1) : Math.round(count)} ${units[unit]}`;
}

// Made once: a formatter costs more than what it formats.
const times = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const days = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });
const numbers = new Intl.NumberFormat();

export const day = (time) => days.format(new Date(time));
export const moment = (time) => times.format(new Date(time));
export const seconds = () => Math.round(Date.now() / 1000);
export const number = (count) => numbers.format(count);
export const address = (cid, names) => `ipfs/${cid}${names.map((name) => `/${encodeURIComponent(name)}`).join("")}`;
export const items = (count) => (count === 1 ? "1 item" : `${number(count)} items`);

/** A name for a URL. The API writes a byte that is not text as one of the last 128 characters. */
export const escaped = (name) => name.split(/([\u{10ff80}-\u{10ffff}])/u)
  .map((part, place) => (place % 2 ? `%${(part.codePointAt(0) & 0xff).toString(16)}` : encodeURIComponent(part))).join("");
/** The address of a path of the file tree, given as its names, under one of the API's routes. */
export const route = (name, path) => [name, ...path.map(escaped)].join("/");

export const button = (textContent, onclick, properties = {}) => make("button", { type: "button", textContent, onclick, ...properties });

/** As people sort: 2 before 10. */
export const order = new Intl.Collator(undefined, { numeric: true });

/** Has the current place shown again, after something was changed. */
export const changed = () => document.dispatchEvent(new Event("changed"));

/** Calls `search` once typing has paused. */
export function onSearch(input, search) {
  let typing;
  input.addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(search, 150);
  });
}

/** A version of `ask` that drops its previous question; that one's caller then waits forever. */
export function latest() {
  let asked = new AbortController();
  return (path) => {
    asked.abort();
    const { signal } = asked = new AbortController();
    return ask(path, "GET", undefined, signal).catch((error) => (signal.aborted ? new Promise(() => {}) : Promise.reject(error)));
  };
}
