// The form that produces one record. It keeps its content, because the next record is often a similar one.

async function openProduceForm() {
  const topic = currentTopic();
  fill($("produce-title"), `Produce to ${topic}`);
  fill($("produce-error"));
  fill($("produced"));
  $("encode").checked = true;
  $("encode-label").hidden = true;
  $("produce").showModal();
  // Without this list, the server still encodes the record or reports why it cannot.
  const { versions } = await request("/_ui/schemas").catch(() => ({ versions: [] }));
  const schemas = ["key", "value"].flatMap((part) => versions.findLast((one) => one.subject === `${topic}-${part}`) ?? []);
  const names = schemas.map((one) => `${one.subject} (${schemaFormat(one)}, version ${one.version})`);
  fill($("encode-with"), `Encode JSON with ${names.join(" and ")}`);
  $("encode-label").hidden = schemas.length === 0;
}

function parseHeader(line) {
  const [, key, value] = /^([^=]*)=(.*)$/.exec(line) ?? [];
  if (!key) throw new SyntaxError(`write the header “${line}” as name=value`);
  return { key, value };
}

function enteredRecord() {
  return {
    key: $("new-key").value || null,
    value: $("tombstone").checked ? null : $("new-value").value,
    headers: $("new-headers").value.split("\n").filter((line) => line.trim()).map(parseHeader),
    partition: $("new-partition").value ? Number($("new-partition").value) : null,
  };
}

async function produceRecord(event) {
  event.preventDefault();
  const topic = currentTopic();
  const query = new URLSearchParams({ topic, raw: !$("encode").checked });
  $("send").disabled = true;
  fill($("produce-error"));
  try {
    const acked = await request(`/_ui/records?${query}`, { body: enteredRecord() });
    fill($("produced"), "✓ Produced to ", recordLink(topic, acked));
    $("produce").close();
  } catch (error) {
    const isUnanswered = !error.status && !(error instanceof SyntaxError);
    fill($("produce-error"), problem(error.message + (isUnanswered ? "; the record may have been written" : "")));
  }
  $("send").disabled = false;
}

$("open-produce").addEventListener("click", openProduceForm);
$("close-produce").addEventListener("click", () => $("produce").close());
$("tombstone").addEventListener("change", () => { $("new-value").disabled = $("tombstone").checked; });
$("produce-form").addEventListener("submit", produceRecord);
