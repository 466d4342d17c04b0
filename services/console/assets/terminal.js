// Terminal on a task's page, with a shell in the task's container. The server emulates the terminal and sends changed rows; this
// script displays them, and sends keys.
const ROWS = 24;
// Scrollback lines.
const PAST = 1000;
// Most characters in a message. The server closes the connection, and so the shell, after one of more than a megabyte.
const MAX_KEYS = 250_000;
const NAMED = { Enter: "\r", Backspace: "\x7f", Tab: "\t", Escape: "\x1b" };
// Keys whose escape sequence has a number (NUMBERS) or ends with a letter (LETTERS), and can contain modifiers.
const NUMBERS = { Insert: 2, Delete: 3, PageUp: 5, PageDown: 6, F5: 15, F6: 17, F7: 18, F8: 19, F9: 20, F10: 21 };
const LETTERS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F", F1: "P", F2: "Q", F3: "R", F4: "S" };
// Characters of a Latin keyboard by key code, for keyboards with other letters.
const LATIN = { BracketLeft: "[", BracketRight: "]", Backslash: "\\", Slash: "/" };
const IS_MAC = /Mac|iP/.test(navigator.platform);

const box = document.querySelector("[data-terminal]"), [past, now, input] = box.children;
const button = document.querySelector("[data-open-terminal]"), state = button.nextElementSibling;
let shell = null;

// The control character of a key; empty for keys without one, such as the browser's keys for zooming.
const control = ({ key, code, shiftKey }) => {
  const typed = key.length === 1 && key <= "~" ? key : LATIN[code] ?? /^Key(.)$/.exec(code)?.[1] ?? "";
  if (shiftKey) return "@^_".includes(typed) && typed ? String.fromCharCode(typed.charCodeAt(0) & 31) : "";
  if (/^[a-z[\\\]^_@ ]$/i.test(typed)) return String.fromCharCode(typed.charCodeAt(0) & 31);
  return { 3: "\x1b", 4: "\x1c", 5: "\x1d", 6: "\x1e", 7: "\x1f", 8: "\x7f", "/": "\x1f" }[typed] ?? "";
};

// The escape sequence or control character of a key, as in xterm; empty for keys that the browser converts to text or handles itself.
const sent = (event, hasOwnArrows) => {
  const { key, ctrlKey, altKey, shiftKey, metaKey } = event;
  const isPaste = ctrlKey && !shiftKey && !altKey && key.toLowerCase() === "v" && !IS_MAC;
  if (metaKey || isPaste || (key === "Tab" && (shiftKey || ctrlKey)) || (key === "Insert" && (shiftKey || ctrlKey))) return "";
  const modifiers = 1 + shiftKey + 2 * altKey + 4 * ctrlKey, more = modifiers > 1 ? `;${modifiers}` : "";
  if (NUMBERS[key]) return `\x1b[${NUMBERS[key]}${more}~`;
  if (LETTERS[key]) return more ? `\x1b[1${more}${LETTERS[key]}` : `\x1b${hasOwnArrows || /^F\d/.test(key) ? "O" : "["}${LETTERS[key]}`;
  const isText = key.length === 1;
  // Option types characters on a Mac.
  if (isText && altKey && IS_MAC && !ctrlKey) return "";
  const text = ctrlKey && key === "Backspace" ? "\b" : NAMED[key] ?? (!isText ? "" : ctrlKey ? control(event) : altKey ? key : "");
  return text && altKey ? `\x1b${text}` : text;
};

// Creates an element for text in one style: foreground, background, and a letter for each further attribute.
const span = ([text, ink, paper, style], isCursor) => {
  const span = document.createElement("span");
  span.textContent = text;
  // The content security policy forbids style attributes in HTML, but not setting single properties.
  if (ink) span.style.color = ink;
  if (paper) span.style.background = paper;
  span.className = [...style].join(" ") + (isCursor ? " cursor" : "");
  return span;
};

const row = (runs, cursor) => {
  const row = document.createElement("div");
  let from = 0;
  for (const [text, ...look] of runs) {
    const cells = text.match(/.[\p{M}\u200d]*/gsu) ?? [], width = look[2].includes("w") ? 2 : 1, at = Math.floor((cursor - from) / width);
    if (at < 0 || at >= cells.length) row.append(span([text, ...look]));
    else row.append(span([cells.slice(0, at).join(""), ...look]), span([cells[at], ...look], true), span([cells.slice(at + 1).join(""), ...look]));
    from += cells.length * width;
  }
  if (cursor >= from) row.append(" ".repeat(cursor - from), span([" ", "", "", ""], true));
  return row;
};

// Displays the changes of a frame.
const draw = frame => {
  const isAtEnd = box.scrollHeight - box.scrollTop - box.clientHeight < 24, old = shell.cursor;
  past.append(...frame.past.map(runs => row(runs, -1)));
  while (past.childElementCount > PAST) past.firstElementChild.remove();
  for (const [at, runs] of frame.rows) shell.rows[at] = runs;
  shell.cursor = frame.cursor;
  Object.assign(shell, { hasOwnArrows: frame.has_application_keys, marksPastes: frame.has_marked_pastes });
  const changed = new Set([...frame.rows.map(([at]) => at), old?.[1], frame.cursor?.[1]]);
  changed.delete(undefined);
  for (const at of changed) {
    while (now.childElementCount <= at) now.append(row([], -1));
    now.children[at].replaceWith(row(shell.rows[at] ?? [], frame.cursor?.[1] === at ? frame.cursor[0] : -1));
  }
  if (isAtEnd) box.scrollTop = box.scrollHeight;
};

// Number of characters that fit into a line.
const columns = () => {
  const probe = span(["0".repeat(100), "", "", ""]);
  now.append(probe);
  const width = probe.getBoundingClientRect().width / 100, room = now.clientWidth;
  probe.remove();
  return Math.max(20, Math.min(300, Math.floor(room / width)));
};

const close = why => {
  shell = null;
  state.textContent = why;
  button.hidden = false;
  button.textContent = "Open another shell";
};
const LOST = "The connection is lost, and the shell has exited with it.";

// Message of an error response, which is text or JSON.
const why = async response => {
  const text = await response.text();
  try { return JSON.parse(text).message } catch { return text }
};

// Fallback without WebSockets: frames are the lines of a streamed response, and keys are sent in requests, one after another.
const useRequests = async url => {
  const waiting = [];
  let isSending = false;
  shell.send = async text => {
    waiting.push(text);
    if (isSending) return;
    isSending = true;
    while (waiting.length) {
      const response = await fetch(url, { method: "POST", body: waiting.splice(0).join("") }).catch(() => null);
      if (!response?.ok && shell) state.textContent = `What you typed didn't arrive. ${response ? await why(response) : ""}`;
    }
    isSending = false;
  };
  try {
    const response = await fetch(url, { method: "PUT" });
    if (!response.ok) return close(`There is no shell. ${await why(response)}`);
    const parts = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let part = await parts.read(); !part.done; part = await parts.read()) {
      const lines = (rest + part.value).split("\n");
      rest = lines.pop();
      lines.forEach(line => draw(JSON.parse(line)));
    }
    close("The shell has exited.");
  } catch { close(LOST) }
};

const open = () => {
  button.hidden = true;
  box.hidden = false;
  state.textContent = "";
  past.replaceChildren();
  now.replaceChildren();
  const id = [...crypto.getRandomValues(new Uint8Array(12))].map(byte => byte.toString(16).padStart(2, "0")).join("");
  shell = { rows: [], cursor: null, columns: columns(), send: () => {} };
  input.focus({ preventScroll: true });
  const url = new URL(`${box.dataset.terminal}/${id}?rows=${ROWS}&columns=${shell.columns}`, location.href);
  // A WebSocket, because browsers open only six connections to a server for the HTTP requests of all pages.
  const socket = new WebSocket(Object.assign(new URL(url), { protocol: url.protocol.replace("http", "ws") }));
  let isOpen = false, end = LOST;
  socket.addEventListener("open", () => {
    isOpen = true;
    shell.send = keys => {
      if (keys.length > MAX_KEYS) state.textContent = "This text is too long for a terminal, and wasn't sent. tepui task cp copies files.";
      else socket.send(JSON.stringify({ keys, columns: shell.columns }));
    };
    shell.resize = wanted => { shell.columns = wanted; shell.send("") };
  });
  socket.addEventListener("message", ({ data }) => {
    const message = JSON.parse(data);
    if (message.end) end = message.end;
    else if (message.problem) state.textContent = message.problem;
    else draw(message);
  });
  // Some proxies don't support WebSockets.
  socket.addEventListener("close", () => isOpen ? close(end) : useRequests(url));
};

// Text is entered in a hidden input, so that every keyboard and input method works.
const typed = () => { if (input.value) shell?.send(input.value.replaceAll("\n", "\r")); input.value = "" };
input.addEventListener("input", event => { if (!event.isComposing) typed() });
input.addEventListener("compositionend", typed);
input.addEventListener("keydown", event => {
  // Safari sends the key that ends a composition after it, and only with this key code.
  if (!shell || event.isComposing || event.keyCode === 229 || event.getModifierState("AltGraph")) return;
  const text = sent(event, shell.hasOwnArrows);
  if (!text) return;
  event.preventDefault();
  shell.send(text);
});
input.addEventListener("paste", event => {
  event.preventDefault();
  const text = event.clipboardData.getData("text").replace(/\r?\n/g, "\r").replaceAll("\x1b", "");
  shell?.send(shell.marksPastes ? `\x1b[200~${text}\x1b[201~` : text);
});
// Focusing the input would remove a selection.
box.addEventListener("click", () => { if (getSelection().isCollapsed) input.focus({ preventScroll: true }) });
addEventListener("resize", () => {
  const wanted = shell?.resize && columns();
  if (wanted && wanted !== shell.columns) shell.resize(wanted);
});
// Asks before the page closes: Ctrl+W deletes a word in a shell, but closes the page in a browser.
addEventListener("beforeunload", event => { if (shell) event.preventDefault() });
button.addEventListener("click", open);
