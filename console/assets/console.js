// Live updates, selections, confirmations and shortcuts. Every page and action also works without them.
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

// The selection is kept here and not in the rows, since updates move rows off the page.
const ticked = new Set();
let allTicked = false; // all that match, on every page
let tickedIn; // the identity of the queue or group
const tickBoxes = () => [...document.querySelectorAll("input.tick")];

function showSelection() {
  const form = byId("selection");
  if (!form) return;
  if (form.dataset.target !== tickedIn) {
    tickedIn = form.dataset.target;
    return clearSelection();
  }
  const boxes = tickBoxes();
  for (const box of boxes) Object.assign(box, { checked: allTicked || ticked.has(box.value), disabled: allTicked });
  const shown = boxes.filter((box) => box.checked).length;
  const whole = shown > 0 && shown === boxes.length;
  Object.assign(byId("tick-page") ?? {}, { checked: whole, indeterminate: shown > 0 && !whole, disabled: allTicked });
  form.elements.all.checked = allTicked;
  const elsewhere = ticked.size > shown ? `, ${ticked.size - shown} no longer on this page` : "";
  byId("ticked").textContent = ticked.size ? `${ticked.size} selected${elsewhere}` : "";
  byId("untick").hidden = !ticked.size;
}

function clearSelection() {
  ticked.clear();
  allTicked = false;
  showSelection();
}

addEventListener("change", ({ target }) => {
  if (target.name === "all") {
    ticked.clear();
    allTicked = target.checked;
  }
  const boxes = target.id === "tick-page" ? tickBoxes() : target.matches(".tick") ? [target] : [];
  for (const box of boxes) ticked[target.checked ? "add" : "delete"](box.value);
  showSelection();
});

addEventListener("click", ({ target }) => target.id === "untick" && clearSelection());

let stream = null;
let pending = null; // the latest view that is not shown yet
let pressed = false;
let pointed = null; // the element under a mouse or pen
let awaited = false; // the next view has the result of an action

// holdReason says why an update must wait: it would move the target of a click or key, or destroy a selection.
function holdReason() {
  if (!getSelection().isCollapsed) return "while text is selected";
  const onRowAction = pointed?.closest("main :is(tbody, #errors li) button");
  if (awaited && !onRowAction) return "";
  if (pointed?.closest("main :is(table:has(button), tbody a, .findings a, #errors li, form[data-action])")) return "while you point here";
  return document.querySelector("main :is(table, .findings, #errors ul) :focus-visible") ? "while a row has the focus" : "";
}

// flush shows the pending view, or says why it waits. The banner waits too, since it moves the page.
function flush() {
  if (pending === null || pressed) return;
  const reason = holdReason();
  const notice = reason && `Updates are paused ${reason}.${pending.trouble ? ` Not up to date: ${pending.trouble}` : ""}`;
  if (byId("held").textContent !== notice) byId("held").textContent = notice;
  if (reason) return;
  const { body, trouble } = pending;
  pending = null;
  awaited = false;
  byId("trouble").hidden = !trouble;
  byId("trouble").lastElementChild.textContent = trouble ?? "";
  if (!body) return;
  const template = document.createElement("template");
  template.innerHTML = body; // rendered and escaped by the server
  morph(byId("main"), template.content);
  showSelection();
}

// update takes a view from the server. One without a body changes only the banner.
function update({ body, trouble }) {
  pending = { body: body || pending?.body, trouble };
  flush();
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
    update(view);
  };
  source.onerror = () => {
    // The server may end a stream after an event. That is no failure.
    if (!heard) update({ trouble: "The console does not respond." });
    heard = false;
    if (source.readyState === EventSource.CLOSED) setTimeout(() => source === stream && connect(), 2000);
  };
}

let toastTimer;
function toast(text, failed, ms = failed ? 20000 : 5000) {
  Object.assign(byId("toast"), { textContent: text, className: failed ? "failed" : "" });
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (byId("toast").textContent = ""), ms);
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

async function post(target, body) {
  const response = await fetch(target, { method: "POST", body, headers: { Accept: "application/json" } });
  return { ok: response.ok, ...(await response.json()) };
}

// act sends a form. The server may respond with a question, and keeps what it has asked about.
async function act(form, button) {
  const body = new URLSearchParams(new FormData(form));
  const selects = form === byId("selection"); // form.id would be the fields named "id"
  if (selects) {
    body.delete("id");
    for (const id of ticked) body.append("id", id);
  }
  const row = form.closest("tr, li");
  const byKeyboard = button.matches(":focus-visible");
  button.disabled = true;
  try {
    let result = await post(button.getAttribute("formaction") ?? form.getAttribute("action"), body);
    const asked = Boolean(result.confirm);
    if (asked) {
      button.disabled = false; // so that it gets the focus back
      button.focus();
      if (!(await ask(result.message, result.button))) {
        if (!byKeyboard) button.blur(); // after Escape its focus would pause the updates
        return;
      }
      button.disabled = true;
      toast("Working…", false, 600000);
      result = await post(result.confirm, new URLSearchParams({ confirmed: "yes" }));
    }
    if (result.next && new URL(result.next, location).pathname !== location.pathname) {
      sessionStorage.latchkeyToast = result.message;
      return location.assign(result.next);
    }
    if (result.ok && selects) clearSelection();
    toast(result.message, !result.ok);
    // The row stays in its place until the pointer leaves, so that a second click does not hit the next one.
    if (result.ok && row) {
      row.classList.add("done");
      button.blur();
    }
    pending = null;
    awaited = asked || !row;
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
  const form = event.target;
  if (form.dataset.action) {
    if (!form.closest(".done")) act(form, event.submitter ?? form.querySelector("button"));
  } else if (form.dataset.list) {
    // The link has every byte of a name, which a hidden field does not.
    const typed = [...form.querySelectorAll("input:not([type=hidden]), select")].map((field) => [field.name, field.value]);
    location.assign(`${form.dataset.list}&${new URLSearchParams(typed.filter(([, value]) => value))}`);
  } else return;
  event.preventDefault();
});

addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input:not([type=checkbox]), textarea, select, dialog")) return;
  const section = [...document.querySelectorAll("aside nav a")].find((a) => a.ariaKeyShortcuts === event.key);
  if (event.key === "/") document.querySelector("input[type=search]")?.focus();
  else if (event.key === "p") togglePause();
  else if (section) section.click();
  else return;
  event.preventDefault();
});

addEventListener("pointerdown", (event) => (pressed = event.button === 0));
for (const type of ["pointerup", "pointercancel"]) {
  addEventListener(type, () => setTimeout(() => { pressed = false; flush(); }));
}
addEventListener("pointerover", (event) => {
  pointed = event.pointerType === "touch" ? null : event.target;
  flush();
});
addEventListener("pointerout", (event) => {
  if (event.relatedTarget) return;
  pointed = null; // it has left the window
  flush();
});
// The next element has the focus only after this event.
addEventListener("focusout", () => setTimeout(flush));
document.addEventListener("selectionchange", flush);
document.addEventListener("visibilitychange", connect);
addEventListener("pagehide", () => stream?.close());
addEventListener("pageshow", connect);

addEventListener("DOMContentLoaded", () => {
  byId("live")?.addEventListener("click", togglePause);
  byId("theme").addEventListener("click", toggleTheme);
  root.classList.add("scripted");
  showSelection();
  if (sessionStorage.latchkeyToast) toast(sessionStorage.latchkeyToast);
  delete sessionStorage.latchkeyToast;
});
