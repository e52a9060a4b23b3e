// Creates, empties and deletes topics, and resets groups. Each action opens a dialog that says what will happen.

// Each function gets the parameters of the address. `body` is called when the user confirms.
const CHORES = {
  "create-topic": () => ({
    title: "Create a topic",
    fields: "topic-fields",
    confirm: "Create",
    body: () => ({ action: "create_topic", topic: $("topic-name").value.trim(), partitions: Number($("topic-partitions").value) || null }),
    done: ({ topic }) => `Created ${topic}`,
  }),
  "empty-topic": ({ browse }) => ({
    title: `Empty ${browse}?`,
    warning: "This deletes all records of the topic. Its settings and the offsets of its groups stay. It cannot be undone.",
    confirm: "Delete all records",
    body: () => ({ action: "empty_topic", topic: browse }),
    done: () => `Emptied ${browse}`,
  }),
  "delete-topic": ({ browse }) => ({
    title: `Delete ${browse}?`,
    warning: "This deletes the topic with all its records, and the offsets that groups have for it. It cannot be undone.",
    confirm: "Delete the topic",
    body: () => ({ action: "delete_topic", topic: browse }),
    done: () => `Deleted ${browse}`,
    next: { view: "topics" },
  }),
  "reset-group": ({ name }) => ({
    title: `Reset ${name}?`,
    warning: "This replaces the committed offsets of the group, in all of its topics. It cannot be undone.",
    fields: "group-fields",
    confirm: "Reset the offsets",
    body: () => ({ action: "reset_group", group: name, to: $("reset-to").value }),
    done: () => `Reset the offsets of ${name}`,
  }),
};

function offerChores(view, isTopicOfUser) {
  $("create-topic").hidden = view !== "topics";
  $("empty-topic").hidden = !isTopicOfUser;
  $("delete-topic").hidden = !isTopicOfUser;
  $("reset-group").hidden = view !== "group";
}

function openChore(chore) {
  fill($("chore-title"), visible(chore.title));
  fill($("chore-warning"), chore.warning);
  fill($("chore-error"));
  fill($("chore-confirm"), chore.confirm);
  $("chore-confirm").className = chore.warning ? "danger" : "primary";
  $("chore-form").reset();
  for (const fields of $("chore-form").querySelectorAll("fieldset")) {
    fields.hidden = fields.id !== chore.fields;
    fields.disabled = fields.hidden;
  }
  $("chore-form").onsubmit = (event) => {
    event.preventDefault();
    runChore(chore);
  };
  $("chore").showModal();
  // A stray Enter must not confirm a deletion.
  if (chore.warning) $("close-chore").focus();
}

async function runChore(chore) {
  const body = chore.body();
  $("chore-confirm").disabled = true;
  try {
    await request("/_ui/chores", { body });
    state.sizesDueAt = 0;
    await refreshCluster();
    if (chore.next) history.pushState(null, "", addressOf(chore.next));
    followAddress();
    fill($("produced"), `✓ ${visible(chore.done(body))}`);
  } catch (error) {
    fill($("chore-error"), problem(error.message + (error.status < 500 ? "" : "; the change may have been made")));
  }
  $("chore-confirm").disabled = false;
}

for (const [id, describe] of Object.entries(CHORES)) {
  $(id).addEventListener("click", () => openChore(describe(Object.fromEntries(address()))));
}
$("close-chore").addEventListener("click", () => $("chore").close());
