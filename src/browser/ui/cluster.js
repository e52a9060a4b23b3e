// Sends requests to the supervisor, and shows the state of the nodes.

const REFRESH_MS = 1000;
const STATUS_TIMEOUT_MS = 4000;
// Longer than the supervisor works on a request.
const REQUEST_TIMEOUT_MS = 45000;
const state = {
  // Null until a node has answered.
  topics: null,
  // The records and bytes of each topic, by name.
  sizes: new Map(),
  sizesDueAt: 0,
};

// Sends a POST request if there is a body. An error has a `status` if the supervisor has answered.
async function request(path, { body, timeout = REQUEST_TIMEOUT_MS, parse = JSON.parse } = {}) {
  const response = await fetch(location.origin + path, {
    method: body ? "POST" : "GET",
    headers: body && { "content-type": "application/json" },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(timeout),
  }).catch(() => { throw new Error("the cluster does not answer"); });
  const text = await response.text();
  if (response.ok) return parse(text);
  const failure = response.headers.get("content-type")?.includes("json") ? JSON.parse(text) : { message: text };
  const reason = failure.error?.reason ?? failure.message;
  throw Object.assign(new Error(reason), { status: response.status });
}

async function refreshCluster() {
  const cluster = await request("/_ui/cluster", { timeout: STATUS_TIMEOUT_MS }).catch(() => null);
  if (cluster) showCluster(cluster);
  else showGone();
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
  banner(`The cluster does not answer. “chronik-dev status${named()}” shows whether it runs.`);
  for (const node of $("nodes").children) {
    node.className = "node away";
    const [shape, , word] = node.children;
    shape.className = "shape warn";
    shape.textContent = "?";
    word.textContent = "unknown";
  }
  document.body.classList.add("stale");
}

// Each state has a shape and a word, so that users do not depend on its color.
const NODE_STATES = {
  serving: { shape: "●", tone: "good", word: "up", kind: "" },
  no_controller: { shape: "◌", tone: "warn", word: "no majority", kind: "away" },
  no_answer: { shape: "✕", tone: "bad", word: "down or paused", kind: "dead" },
};

function showCluster(cluster) {
  document.body.classList.remove("stale");
  $("cluster-name").textContent = cluster.cluster;
  document.title = `${cluster.cluster} · chronik-dev`;
  $("nodes").replaceChildren(...cluster.nodes.map((node) => {
    const { shape, tone, word, kind } = NODE_STATES[node.state];
    const role = node.id === cluster.controller ? " · controller" : "";
    return make("li", { class: `node ${kind}` },
      make("span", { class: `shape ${tone}`, "aria-hidden": "true" }, shape),
      make("b", null, `node-${node.id}`), make("span", { class: "faint" }, word + role));
  }));
  describeState(cluster);
  state.topics = cluster.topics ?? state.topics;
  if (state.topics) showNavigation();
}

function describeState({ nodes, topics }) {
  const away = nodes.filter((node) => node.state !== "serving");
  const leaderless = (topics ?? []).flatMap((topic) => topic.partitions).filter((one) => one.leader === null).length;
  const waiting = leaderless > 0 ? `${counted(leaderless, "partition")} without a leader for now.` : "";
  $("state").textContent = `${nodes.length - away.length}/${nodes.length} nodes`;
  if (!topics) banner(`No broker answers. “chronik-dev status${named()}” shows the details.`);
  else if (away.length === nodes.length) banner("No node reaches a majority, so the cluster acknowledges no new records.");
  else if (away.length > 0) {
    const names = away.map((node) => `node-${node.id}`).join(", ");
    banner(`${names} ${away.length === 1 ? "is" : "are"} unreachable. ${waiting || "The other nodes serve all partitions."}`);
  } else banner(waiting, true);
}
