// Draws the timeline that timeline.rs describes. Times are milliseconds. Recorded text is only ever set as textContent.
const svg = document.querySelector("svg.zoomable");
const { end, rows } = JSON.parse(svg.dataset.timeline);
const select = document.querySelector("#timeline select");
const followed = [...document.querySelectorAll(".followed")];

const LEFT = 100;
const COLUMN = 3;
const LETTER = 6;
const HEIGHTS = { heading: 24, spans: 20, counts: 44, level: 44 };
const MIN_RANGE = 1;

let view = { from: 0, to: end };
let steps = [];

const width = () => Math.max(svg.clientWidth - LEFT - 12, COLUMN);
const xOf = (time) => LEFT + ((time - view.from) / (view.to - view.from)) * width();
const timeOf = (event) => view.from + ((event.clientX - svg.getBoundingClientRect().left - LEFT) / width()) * (view.to - view.from);
const seconds = (time, digits = 3) => `${(time / 1000).toFixed(digits)} s`;

function add(name, attributes, text, parent = svg) {
  const element = document.createElementNS(svg.namespaceURI, name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  if (text !== undefined) element.textContent = text;
  parent.append(element);
  return element;
}

function addBar(box, color, title) {
  add("title", {}, title, add("rect", { ...box, style: `fill: var(--${color})` }));
}

function drawSpans({ spans, color }, top) {
  let lastLeft = -Infinity;
  for (const { from, to, text } of spans.filter((span) => span.to >= view.from && span.from <= view.to)) {
    const left = xOf(Math.max(from, view.from));
    const length = Math.max(xOf(Math.min(to, view.to)) - left - 1, 2);
    if (length === 2 && left < lastLeft + 1) continue;
    lastLeft = left;
    addBar({ x: left, y: top + 2, width: length, height: 16, rx: 2, "fill-opacity": 0.6 }, color, `${seconds(from)}: ${text}`);
    if (text.length * LETTER + 8 < length) add("text", { class: "within", x: left + 4, y: top + 14 }, text);
  }
}

// Returns the value of each column: the sum of its points, or for a level the highest running sum.
function columnValues({ kind, points }) {
  const values = new Array(Math.floor(width() / COLUMN) + 1).fill(0);
  let level = 0;
  let next = 0;
  values.forEach((_, column) => {
    const until = view.from + (((column + 1) * COLUMN) / width()) * (view.to - view.from);
    while (next < points.length && points[next][0] < view.from) level += points[next++][1];
    if (kind === "level") values[column] = level;
    for (; next < points.length && points[next][0] < until; next++) {
      level += points[next][1];
      values[column] = kind === "level" ? Math.max(values[column], level) : values[column] + points[next][1];
    }
  });
  return values;
}

// Heights are square roots, so that the burst after an outage leaves the usual rate visible.
function drawChart(row, top) {
  const values = columnValues(row);
  const most = Math.max(...values);
  const base = top + HEIGHTS[row.kind] - 4;
  const figure = row.kind === "level" ? `at most ${most.toLocaleString("en")}` : values.reduce((sum, value) => sum + value).toLocaleString("en");
  add("text", { class: "figure", x: LEFT - 6, y: top + 28, "text-anchor": "end" }, figure);
  add("line", { class: "base", x1: LEFT, x2: LEFT + width(), y1: base, y2: base });
  values.forEach((value, column) => {
    if (value <= 0) return;
    const height = Math.max(1.5, (base - top - 2) * Math.sqrt(value / most));
    addBar({ x: LEFT + column * COLUMN, y: base - height, width: COLUMN, height }, row.color, value.toLocaleString("en"));
  });
}

function drawAxis(bottom) {
  const minimum = ((view.to - view.from) * 80) / width();
  const power = 10 ** Math.floor(Math.log10(minimum));
  const unit = [1, 2, 5, 10].find((factor) => factor * power >= minimum) * power;
  const digits = Math.max(0, 3 - Math.floor(Math.log10(unit) + 1e-9));
  for (let tick = Math.ceil(view.from / unit); tick * unit <= view.to; tick++) {
    const x = xOf(tick * unit);
    add("line", { class: "grid", x1: x, x2: x, y1: 0, y2: bottom });
    add("text", { class: "tick", x, y: bottom + 14, "text-anchor": "middle" }, seconds(tick * unit, digits));
  }
}

function draw() {
  svg.replaceChildren();
  const bottom = rows.reduce((sum, row) => sum + HEIGHTS[row.kind], 0);
  svg.setAttribute("height", bottom + 20);
  drawAxis(bottom);
  let top = 0;
  for (const row of rows) {
    if (row.kind === "heading") {
      add("text", { class: "part", x: 0, y: top + 18 }, row.name);
    } else {
      add("text", { class: "lane", x: LEFT - 6, y: top + 14, "text-anchor": "end" }, row.name);
      (row.kind === "spans" ? drawSpans : drawChart)(row, top);
    }
    top += HEIGHTS[row.kind];
  }
  for (const [time, isMarked] of steps.filter(([time]) => time >= view.from && time <= view.to)) {
    add("line", { class: isMarked ? "step marked" : "step", x1: xOf(time), x2: xOf(time), y1: 0, y2: bottom });
  }
  document.querySelector("#timeline .readout").textContent = `from ${seconds(view.from)} to ${seconds(view.to)}`;
}

function show(from, to) {
  const range = Math.max(Math.min(to - from, end), MIN_RANGE);
  const start = Math.max(Math.min(from, end - range), 0);
  view = { from: start, to: start + range };
  draw();
}

// Zooms around the marked step if that is visible, and else around the middle.
function zoom(factor) {
  const marked = steps.find(([time, isMarked]) => isMarked && time > view.from && time < view.to);
  const center = marked?.[0] ?? (view.from + view.to) / 2;
  show(center - (center - view.from) * factor, center + (view.to - center) * factor);
}

function move(share) {
  const distance = (view.to - view.from) * share;
  show(view.from + distance, view.to + distance);
}

function follow() {
  const chosen = followed[select.value];
  for (const group of followed) group.hidden = group !== chosen;
  steps = JSON.parse(chosen.dataset.steps);
  if (steps.length === 0) return show(0, end);
  const margin = Math.max((steps.at(-1)[0] - steps[0][0]) / 10, 50);
  show(steps[0][0] - margin, steps.at(-1)[0] + margin);
}

const ACTIONS = { in: () => zoom(0.5), out: () => zoom(2), earlier: () => move(-0.25), later: () => move(0.25), all: () => show(0, end) };
const KEYS = { "+": "in", "=": "in", "-": "out", ArrowLeft: "earlier", ArrowRight: "later", 0: "all" };

for (const button of document.querySelectorAll("#timeline button")) {
  button.addEventListener("click", ACTIONS[button.dataset.action]);
}

svg.addEventListener("keydown", (event) => {
  if (!(event.key in KEYS) || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  ACTIONS[KEYS[event.key]]();
});

svg.addEventListener("pointerdown", (down) => {
  const start = timeOf(down);
  const selection = add("rect", { class: "selection", y: 0, height: "100%" });
  svg.setPointerCapture(down.pointerId);
  svg.onpointermove = (event) => {
    selection.setAttribute("x", xOf(Math.min(start, timeOf(event))));
    selection.setAttribute("width", Math.abs(event.clientX - down.clientX));
  };
  svg.onpointerup = svg.onpointercancel = (event) => {
    svg.onpointermove = svg.onpointerup = svg.onpointercancel = null;
    selection.remove();
    const isDrag = event.type === "pointerup" && Math.abs(event.clientX - down.clientX) > 5;
    if (isDrag) show(Math.min(start, timeOf(event)), Math.max(start, timeOf(event)));
  };
});

addEventListener("resize", draw);
select?.addEventListener("change", follow);
if (select) follow();
else show(0, end);
