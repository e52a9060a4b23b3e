"use strict";
// Builds elements and formats text. All data is inserted as text; the content security policy forbids anything else.

const $ = (id) => document.getElementById(id);
const number = (value) => value?.toLocaleString("en") ?? "–";
const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
const faint = (text) => make("span", { class: "faint" }, text);
const tag = (text) => make("span", { class: "tag" }, text);
const problem = (text) => make("span", { class: "bad" }, `✕ ${text}`);
const emptyNote = (title, text) => make("div", { class: "empty" }, make("strong", null, title), text);
const addressOf = (parameters) => `#${new URLSearchParams(parameters)}`;
const link = (parameters, text) => make("a", { href: addressOf(parameters) }, visible(text));
const address = () => new URLSearchParams(location.hash.slice(1) || location.search);

function make(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes || {})) {
    if (value === false || value === null || value === undefined) continue;
    if (name === "class") element.className = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.filter((child) => child !== null && child !== undefined));
  return element;
}

// Leaves equal children alone, so that a refresh keeps the focus, the selected text and an open list.
function fill(parent, ...children) {
  const wanted = [...make("div", null, ...children).childNodes];
  wanted.forEach((child, index) => {
    const present = parent.childNodes[index];
    if (!present) parent.append(child);
    else if (present.isEqualNode(child)) return;
    else if (present.cloneNode().isEqualNode(child.cloneNode())) fill(present, ...child.childNodes);
    else present.replaceWith(child);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

// `columns` maps each heading to the class of its cells.
function table(columns, rows) {
  const classes = Object.values(columns);
  const row = (kind, cells) => make("tr", null, ...cells.map((cell, at) => make(kind, { class: classes[at] }, cell)));
  return make("div", { class: "card" }, make("table", null,
    make("thead", null, row("th", Object.keys(columns))),
    make("tbody", null, ...rows.map((cells) => row("td", cells)))));
}

function time(ms) {
  if (typeof ms !== "number" || !(Math.abs(ms) < 8.64e15)) return "no time";
  return new Date(ms).toISOString().replace("T", " ").replace("Z", "");
}

// Shows control characters as escapes.
function visible(text) {
  return text.replace(/[\u0000-\u0008\u000b\u000c\u000e-\u001f\u007f\u0080-\u009f\u202a-\u202e\u2066-\u2069]/g,
    (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

// Changes only the white space of JSON, so that numbers and the order of fields stay as they were produced.
function indented(text) {
  try { JSON.parse(text); } catch { return text; }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, 20))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") { depth += 1; return token + newLine(); }
    if (token === "}" || token === "]") { depth -= 1; return newLine() + token; }
    return { ",": `,${newLine()}`, ":": ": " }[token] ?? token.trim();
  });
}
