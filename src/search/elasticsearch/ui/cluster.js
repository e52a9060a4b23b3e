// Sends requests to a node that answers, and shows the state of the nodes.

const REFRESH_MS = 1000;
const STATUS_TIMEOUT_MS = 4000;
// Longer than a node works on a request.
const REQUEST_TIMEOUT_MS = 45000;
const CREDENTIALS = decodeURIComponent(document.body.dataset.credentials.replaceAll("+", " "));
const state = {
  // Null until a node has answered.
  topics: null,
  ready: false,
  uptime: 0,
  origins: [],
  origin: location.origin,
  // Ends the requests to a node that the page has left, which may be paused.
  requests: new AbortController(),
};

// Sends a POST request if there is a body. An error has a `status` if the node has answered.
async function request(path, { body, timeout = REQUEST_TIMEOUT_MS, parse = JSON.parse } = {}) {
  const response = await fetch(state.origin + path, {
    method: body ? "POST" : "GET",
    headers: { ...(CREDENTIALS && { authorization: CREDENTIALS }), ...(body && { "content-type": "application/json" }) },
    body: JSON.stringify(body),
    signal: AbortSignal.any([AbortSignal.timeout(timeout), state.requests.signal]),
  }).catch(() => { throw new Error("the node does not answer"); });
  const text = await response.text();
  if (response.ok) return parse(text);
  const reason = response.headers.get("content-type")?.includes("json") ? JSON.parse(text).error.reason : text;
  throw Object.assign(new Error(reason), { status: response.status });
}

async function refreshCluster() {
  const cluster = await request("/_ui/cluster", { timeout: STATUS_TIMEOUT_MS }).catch(() => null);
  if (cluster) showCluster(cluster);
  else {
    showGone();
    useNextNode();
  }
}

function useNextNode() {
  const ports = state.origins.map((origin) => new URL(origin).port);
  const others = state.origins.filter((_, index) => ports[index] !== location.port);
  state.origin = others[others.indexOf(state.origin) + 1] ?? location.origin;
  state.requests.abort();
  state.requests = new AbortController();
}

function banner(text, calm) {
  const at = $("banner");
  if (at.textContent !== (text || "")) at.textContent = text || "";
  at.classList.toggle("calm", Boolean(calm));
  at.hidden = !text;
}

// The option that selects this cluster on the command line.
function named() {
  const name = $("cluster-name").textContent;
  return ["dev", "chronik-dev"].includes(name) ? "" : ` --cluster ${name}`;
}

function showGone() {
  $("state").textContent = "no answer";
  banner(`This page’s node does not answer: it was stopped, killed or paused, or the cluster is down. `
    + `“chronik-dev status${named()}” shows the details. Trying the other nodes.`);
  for (const node of $("nodes").children) {
    node.className = "node away";
    const [shape, , word] = node.children;
    shape.className = "shape warn";
    shape.textContent = "?";
    word.textContent = "unknown";
  }
  document.body.classList.add("stale");
}

// Whether the node has just started and may still become ready.
function isYoung(cluster) {
  return !state.ready && cluster.uptime_ms < 15000;
}

// The state of a node that is not ready.
function notReady(cluster) {
  if (isYoung(cluster)) return "starting";
  const reached = cluster.nodes.filter((node) => node.self || (node.alive && node.linked)).length;
  return 2 * reached <= cluster.nodes.length ? "no majority" : "not ready";
}

// Each state has a shape and a word, so that users do not depend on its color.
function nodeState(node, cluster) {
  if (node.self) {
    if (cluster.leaving) return ["◐", "warn", "leaving", ""];
    if (cluster.ready) return ["●", "good", "this node", ""];
    return [isYoung(cluster) ? "◌" : "✕", "warn", notReady(cluster), "away"];
  }
  if (!node.alive) return ["✕", "bad", node.hears && node.heard_ms === null ? "not seen yet" : "down or unreachable", "dead"];
  if (!node.linked) return ["◌", "warn", "no link", "away"];
  if (node.leaving) return ["◐", "warn", "leaving", "away"];
  return ["●", "good", "alive", ""];
}

function showCluster(cluster) {
  document.body.classList.remove("stale");
  // A lower uptime means that the node was restarted.
  state.ready = cluster.ready || (state.ready && cluster.uptime_ms >= state.uptime);
  state.uptime = cluster.uptime_ms;
  $("cluster-name").textContent = cluster.cluster;
  document.title = `${cluster.cluster} · chronik-dev`;
  $("nodes").replaceChildren(...cluster.nodes.map((node) => {
    const [shape, tone, word, kind] = nodeState(node, cluster);
    const lead = node.id === cluster.controller ? " · metadata leader" : "";
    return make("li", { class: `node ${kind}`, title: node.reason || "" },
      make("span", { class: `shape ${tone}`, "aria-hidden": "true" }, shape),
      make("b", null, `node-${node.id}`), make("span", { class: "faint" }, word + lead));
  }));
  describeState(cluster);
  state.origins = cluster.origins;
  state.topics = cluster.topics;
  showNavigation();
}

function describeState(cluster) {
  const away = cluster.nodes.filter((node) => !node.self && !(node.alive && node.linked));
  const leaderless = cluster.topics.flatMap((topic) => topic.partitions).filter((one) => one.leader === null).length;
  const reached = cluster.nodes.length - away.length;
  $("state").textContent = cluster.ready
    ? `${reached}/${cluster.nodes.length} nodes · term ${cluster.term}` : notReady(cluster);
  const names = away.map((node) => `node-${node.id}`).join(", ");
  if (!cluster.ready && isYoung(cluster)) banner(`Starting: waiting for ${cluster.waiting_for || "the node"}.`, true);
  else if (2 * reached <= cluster.nodes.length) {
    banner(`node-${cluster.node} cannot reach a majority of the nodes (${names} unreachable). `
      + `Searches here lack the partitions of other leaders, and this side acknowledges no new records.`);
  } else if (away.length > 0) {
    banner(`${names} ${away.length === 1 ? "is" : "are"} unreachable. `
      + (leaderless > 0 ? `${counted(leaderless, "partition")} without a leader for now.` : "The other nodes serve all partitions."));
  } else if (leaderless > 0) banner(`${counted(leaderless, "partition")} without a leader for now.`, true);
  else if (!cluster.ready) banner(`node-${cluster.node} is not ready: waiting for ${cluster.waiting_for || "the node"}.`);
  else banner("");
}
