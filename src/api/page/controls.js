// Menus, questions, and what is to be copied.

import { at, button, changed, make } from "./common.js";
import { named } from "./names.js";

let close = () => {};

document.addEventListener("pointerdown", (event) => { if (!event.target.closest(".menu")) close(); });

/**
 * A button that opens a menu. `choices()` gives what there is to choose when it opens: `{ text, run, changes }`, the last for
 * what is not there for people who may only look.
 */
export function menu(label, choices) {
  const button = make("button", { type: "button", className: "dots", textContent: "…", ariaLabel: label, ariaHasPopup: "menu", ariaExpanded: "false" });
  const place = make("span", { className: "menu" }, button);
  button.addEventListener("click", () => {
    const isOpen = button.ariaExpanded === "true";
    close();
    if (!isOpen) open(place, button, choices());
  });
  return place;
}

function open(place, button, choices) {
  const items = choices.map(({ text, run, changes }) => {
    const item = make("button", { type: "button", role: "menuitem", tabIndex: -1, textContent: text, className: changes ? "changes" : "" });
    item.addEventListener("click", () => { close(); button.focus(); run(); });
    return item;
  });
  const list = make("div", { role: "menu", ariaLabel: button.ariaLabel }, ...items);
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
  button.ariaExpanded = "true";
  close = () => {
    close = () => {};
    list.remove();
    button.ariaExpanded = "false";
  };
  list.scrollIntoView({ block: "nearest" });
  items.find((item) => item.offsetParent)?.focus();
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

/** Says what has happened, until it is dismissed or something else happens. */
export function toast(text, undo) {
  const dismiss = () => at("toast").replaceChildren();
  at("toast").replaceChildren(make("div", { className: "row" }, make("span", { className: "name" }, named(text)),
    ...(undo ? [button("Undo", () => { dismiss(); attempt(undo); })] : []), button("OK", dismiss)));
}

/** Makes a change, says why if it fails, and shows the result. */
export async function attempt(change) {
  try {
    await change();
  } catch (error) {
    toast(error.message);
  }
  changed();
}
