// Live updates, confirmations and shortcuts. Every page and action also works without them.
"use strict";

const root = document.documentElement;
const byId = (id) => document.getElementById(id);
if (localStorage.latchkeyTheme) root.dataset.theme = localStorage.latchkeyTheme;

// morph makes the children of a node equal to those of another, and keeps the nodes that
// stay, with their focus, scroll position and typed text.
function morph(node, wanted) {
  const keyOf = (n) => n.dataset?.key ?? n.dataset?.action;
  const keyed = new Map([...node.children].map((n) => [keyOf(n), n]));
  const keys = new Set([...wanted.children].map(keyOf));
  for (const [key, n] of keyed) if (key !== undefined && !keys.has(key)) n.remove();
  let at = node.firstChild;
  for (const next of [...wanted.childNodes]) {
    const key = keyOf(next);
    const old = key === undefined ? at : keyed.get(key);
    if (key !== undefined) keyed.delete(key);
    if (!old || old.nodeName !== next.nodeName || keyOf(old) !== key) {
      node.insertBefore(next, at);
      continue;
    }
    if (old === at) at = at.nextSibling;
    else node.insertBefore(old, at);
    if (old.nodeType !== Node.ELEMENT_NODE) {
      if (old.nodeValue !== next.nodeValue) old.nodeValue = next.nodeValue;
      continue;
    }
    for (const name of old.getAttributeNames()) if (!next.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    morph(old, next);
  }
  while (at) {
    const gone = at;
    at = at.nextSibling;
    gone.remove();
  }
}

let stream = null;
let pending = null; // the latest body that is not shown yet
let pressed = false;

// flush waits while an update would move the target of a click or destroy a selection.
function flush() {
  if (pending === null || pressed || !getSelection().isCollapsed) return;
  const template = document.createElement("template");
  template.innerHTML = pending; // rendered and escaped by the server
  pending = null;
  morph(byId("main"), template.content);
}

function trouble(text) {
  byId("trouble").hidden = !text;
  byId("trouble").lastElementChild.textContent = text ?? "";
}

// connect opens the event stream anew, unless updates are paused or the tab is hidden.
function connect() {
  stream?.close();
  if (document.hidden || byId("live")?.ariaPressed !== "true") return;
  const source = (stream = new EventSource(location.pathname + location.search));
  let heard = false;
  source.onmessage = (event) => {
    heard = true;
    const view = JSON.parse(event.data);
    if (view.login) return location.reload();
    trouble(view.trouble);
    if (view.body) pending = view.body;
    flush();
  };
  source.onerror = () => {
    // The server may end a stream after an event. That is no failure.
    if (!heard) trouble("The console does not respond.");
    heard = false;
    if (source.readyState === EventSource.CLOSED) setTimeout(() => source === stream && connect(), 2000);
  };
}

let toastTimer;
function toast(text, failed) {
  Object.assign(byId("toast"), { textContent: text, className: failed ? "failed" : "" });
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (byId("toast").textContent = ""), failed ? 20000 : 5000);
}

function ask(question, label) {
  const dialog = byId("confirm");
  byId("question").textContent = question;
  dialog.querySelector("[value=yes]").textContent = label;
  dialog.returnValue = "";
  dialog.showModal();
  // The close event of an earlier question can arrive while this one is open.
  return new Promise((resolve) => (dialog.onclose = () => dialog.open || resolve(dialog.returnValue === "yes")));
}

async function act(form, button) {
  // The target is fixed now: an update may change the form while the dialog is open.
  const target = form.getAttribute("action");
  const body = new URLSearchParams(new FormData(form));
  if (form.dataset.question) {
    if (!(await ask(form.dataset.question, button.textContent))) return;
    body.set("confirmed", "yes");
  }
  button.disabled = true;
  try {
    const response = await fetch(target, { method: "POST", body, headers: { Accept: "application/json" } });
    const { message, next } = await response.json();
    if (next && new URL(next, location).pathname !== location.pathname) {
      sessionStorage.latchkeyToast = message;
      return location.assign(next);
    }
    toast(message, !response.ok);
    connect();
  } catch {
    toast("The console did not answer. Check whether the change was made before you try again.", true);
  } finally {
    button.disabled = false;
  }
}

function togglePause() {
  if (!byId("live")) return;
  const live = byId("live").ariaPressed !== "true";
  Object.assign(byId("live"), { ariaPressed: String(live), textContent: live ? "Live" : "Paused" });
  connect();
}

function toggleTheme() {
  const dark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  localStorage.latchkeyTheme = root.dataset.theme = dark ? "light" : "dark";
}

addEventListener("submit", (event) => {
  if (!event.target.dataset.action) return;
  event.preventDefault();
  act(event.target, event.target.querySelector("button"));
});

addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input, textarea, dialog")) return;
  if (event.key === "/") document.querySelector("input[type=search]")?.focus();
  else if (event.key === "p") togglePause();
  else if (/^[1-9]$/.test(event.key)) document.querySelectorAll("aside nav a")[event.key - 1].click();
  else return;
  event.preventDefault();
});

addEventListener("pointerdown", (event) => (pressed = event.button === 0));
for (const type of ["pointerup", "pointercancel"]) {
  addEventListener(type, () => setTimeout(() => { pressed = false; flush(); }));
}
document.addEventListener("selectionchange", flush);
document.addEventListener("visibilitychange", connect);
addEventListener("pagehide", () => stream?.close());
addEventListener("pageshow", connect);

addEventListener("DOMContentLoaded", () => {
  byId("live")?.addEventListener("click", togglePause);
  byId("theme").addEventListener("click", toggleTheme);
  if (sessionStorage.latchkeyToast) toast(sessionStorage.latchkeyToast);
  delete sessionStorage.latchkeyToast;
});
