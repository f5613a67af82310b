// Menus, questions, and what is to be copied.

import { at, button, changed, make } from "./common.js";
import { named } from "./names.js";

/** Pixels between a menu and the edge of the screen. */
const MARGIN = 8;
/** How long a message stays, in milliseconds: this long, twice that if it offers Undo, and more for each character. */
const TOAST_TIME = 5_000;
const READING_TIME = 60;

let close = () => {};
let toastTimer;

document.addEventListener("pointerdown", (event) => { if (!event.target.closest(".menu")) close(); });

/**
 * A button that opens a menu. `choices()` gives what there is to choose when it opens: `{ text, run, changes }`, the last for
 * what is not there for people who may only look; also `checked` for a setting, and `endsGroup`.
 */
export function menu(label, choices, className = "icon dots") {
  const button = make("button", { type: "button", className, ariaLabel: label, title: label, ariaHasPopup: "menu", ariaExpanded: "false" });
  if (button.matches(".wide")) button.textContent = label;
  const place = make("span", { className: "menu" }, button);
  button.addEventListener("click", () => {
    const isOpen = button.ariaExpanded === "true";
    close();
    if (isOpen) return;
    button.ariaExpanded = "true";
    open(place, label, choices(), button, () => { button.ariaExpanded = "false"; });
  });
  return place;
}

/**
 * Opens a menu where somebody has clicked.
 * @param {MouseEvent} event
 * @param {object[]} choices
 */
export function contextMenu({ pageX, pageY, target }, choices) {
  close();
  const place = make("span", { className: "menu context" });
  Object.assign(place.style, { left: `${pageX}px`, top: `${pageY}px` });
  target.closest("main").append(place);
  const line = target.closest("li");
  line?.classList.add("targeted");
  open(place, "Actions", choices, line?.firstChild ?? document.activeElement, () => { place.remove(); line?.classList.remove("targeted"); });
}

/**
 * Shifts a menu so that all of it is on the screen.
 * @param {HTMLElement} list
 */
function keepOnScreen(list) {
  const { left, right, top, bottom } = list.getBoundingClientRect();
  const { clientWidth, clientHeight } = document.documentElement;
  const shift = (start, end, room) => Math.max(Math.min(0, room - MARGIN - end), MARGIN - start);
  list.style.translate = `${shift(left, right, clientWidth)}px ${shift(top, bottom, clientHeight)}px`;
}

function open(place, label, choices, button, onClose) {
  const items = choices.map(({ text, run, changes, checked, endsGroup }) => {
    const item = make("button", { type: "button", role: "menuitem", tabIndex: -1, textContent: text, className: changes ? "changes" : "" });
    if (checked !== undefined) Object.assign(item, { role: "menuitemcheckbox", ariaChecked: String(checked) });
    item.classList.toggle("last", Boolean(endsGroup));
    item.addEventListener("click", () => { close(); button.focus({ preventScroll: true }); run(); });
    return item;
  });
  const list = make("div", { role: "menu", ariaLabel: label }, ...items);
  list.addEventListener("keydown", (event) => {
    const seen = items.filter((item) => item.offsetParent);
    const now = seen.indexOf(document.activeElement);
    const next = { ArrowDown: now + 1, ArrowUp: now - 1 + seen.length, Home: 0, End: seen.length - 1 }[event.key];
    if (next !== undefined) {
      event.preventDefault();
      seen[next % seen.length].focus();
    }
    if (event.key === "Escape" || event.key === "Tab") {
      close();
      button.focus();
    }
    // A window around it stays open.
    if (event.key === "Escape") event.preventDefault();
  });
  place.append(list);
  close = () => {
    close = () => {};
    list.remove();
    onClose();
  };
  keepOnScreen(list);
  items.find((item) => item.offsetParent)?.focus({ preventScroll: true });
}

/** Asks before something is done, and tells whether the answer is yes; without a `yes` it only tells. */
export function agreed(title, yes, ...words) {
  const window = at("question");
  window.querySelector("h2").replaceChildren(...title);
  window.querySelector("div").replaceChildren(...words.map((word) => (typeof word === "string" ? make("p", { textContent: word }) : word)));
  at("yes").hidden = !yes;
  at("yes").textContent = yes;
  at("no").textContent = yes ? "Cancel" : "Close";
  window.returnValue = "";
  window.showModal();
  return new Promise((done) => {
    const closed = () => {
      // The event comes a moment later, and may be that of the question before.
      if (window.open) return;
      window.removeEventListener("close", closed);
      done(window.returnValue === "yes");
    };
    window.addEventListener("close", closed);
  });
}

export const field = (text, properties) => make("label", {}, text, make("input", { type: "text", required: true, ...properties }));
export const checkbox = (text, name) => make("label", { className: "check" }, make("input", { type: "checkbox", name }), text);

/** Passes a form's values to `send` when it is submitted, and shows in the form why that failed. */
export function onSubmit(form, send) {
  const [button, alert] = [form.querySelector(".main"), form.querySelector("[role=alert]")];
  form.onsubmit = async (event) => {
    event.preventDefault();
    alert.replaceChildren();
    button.disabled = true;
    try {
      await send(Object.fromEntries(new FormData(form)));
    } catch (error) {
      alert.replaceChildren(sentence(error.message, "state"));
    }
    button.disabled = false;
  };
}

/**
 * A handler that has Enter in a field press a button. In a question, it would otherwise close the window.
 * @param {HTMLElement} button
 */
export const enterPresses = (button) => (/** @type {KeyboardEvent} */ event) => {
  if (event.key !== "Enter" || !event.target.matches("input")) return;
  event.preventDefault();
  button.click();
};

/** A form in a window, which stays open until `send` has succeeded. */
export function showForm(title, yes, fields, send) {
  const window = at("form");
  const form = window.querySelector("form");
  const close = () => { window.close(); form.replaceChildren(); };
  window.querySelector("h2").replaceChildren(...title);
  form.replaceChildren(...fields, make("div", { role: "alert" }), make("p", { className: "answers" },
    make("button", { type: "button", textContent: "Cancel", onclick: close }),
    make("button", { className: "button main", textContent: yes })));
  onSubmit(form, async (values) => { await send(values); close(); });
  window.showModal();
}

/** A command to be copied. */
export function command(text) {
  const shown = make("code", { textContent: text, tabIndex: 0 });
  const copy = make("button", { type: "button", textContent: "Copy" });
  copy.addEventListener("click", () => {
    copy.textContent = copied(shown) ? "Copied" : "Press Ctrl+C";
    setTimeout(() => { copy.textContent = "Copy"; }, 3_000);
  });
  return make("div", { className: "command" }, shown, copy);
}

/** Selects a text and copies it. The clipboard's own interface is not there on pages without TLS, which most boards have. */
function copied(node) {
  getSelection().selectAllChildren(node);
  return document.execCommand("copy");
}

/** A sentence of the server, its commands as such. */
export function sentence(text, className = "") {
  // The spaces around a command are no part of a name, and get no mark.
  const words = (part) => part.split(/(^ | $)/).map((piece, place) => (place % 2 ? piece : named(piece)));
  const parts = text.split("`").flatMap((part, place) => (place % 2 ? make("code", {}, named(part)) : words(part)));
  return make("p", { className }, ...parts);
}

/** The same as a sentence of its own, with a capital and a full stop; file names keep their case. */
export function report(text, className = "state") {
  return sentence(text.replace(/^(?!pinfold)./, (first) => first.toUpperCase()).replace(/[^.?…]$/, "$&."), className);
}

export function choice(text, name, options, value) {
  const select = make("select", { name }, ...options.map(([value, textContent]) => make("option", { value, textContent })));
  select.value = value;
  return make("label", {}, text, select);
}

function dismiss() {
  clearTimeout(toastTimer);
  at("toast").replaceChildren();
}

/** Says what has happened, for a while. */
export function toast(text, undo) {
  dismiss();
  at("toast").append(make("div", { className: "row" }, make("span", { className: "name" }, named(text)),
    ...(undo ? [button("Undo", () => { dismiss(); attempt(undo); }, { id: "undo" })] : []), button("OK", dismiss)));
  const expire = () => {
    const isHeld = document.hidden || at("toast").matches(":focus-within") || (at("toast").matches(":hover") && matchMedia("(hover: hover)").matches);
    if (isHeld) toastTimer = setTimeout(expire, TOAST_TIME);
    else dismiss();
  };
  toastTimer = setTimeout(expire, (undo ? 2 : 1) * TOAST_TIME + READING_TIME * text.length);
}

/**
 * Says what has failed, until it is dismissed or the visitor goes elsewhere.
 * @param {Error} error
 * @param {() => Promise<unknown>} [undo] Takes back what was done before.
 */
export function showError(error, undo) {
  if (error.name === "AbortError") return;
  toast(error.message, undo);
  clearTimeout(toastTimer);
  at("toast").firstChild.classList.add("failed");
}

export function dismissError() {
  if (at("toast").querySelector(".failed")) dismiss();
}

/** Makes a change, says why if it fails, and shows the result. */
export async function attempt(change) {
  try {
    await change();
  } catch (error) {
    showError(error);
  }
  changed();
}
