// Publishes 200 shipments in about five seconds.

const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

async function main() {
  const brokers = process.env.KAFKA_BOOTSTRAP_SERVERS.split(",");
  const kafka = new Kafka({ brokers, clientId: "shipping", logLevel: logLevel.NOTHING });
  const producer = kafka.producer({
    createPartitioner: Partitioners.DefaultPartitioner,
    // MISTAKE: retries without idempotence. If a response is lost, the broker stores the record again.
    retry: { retries: 10 },
  });
  await producer.connect();
  for (let number = 0; number < 200; number++) {
    await producer.send({ topic: "shipments", messages: [await nextShipment(number)] });
  }
  await producer.disconnect();
}

async function nextShipment(number) {
  await sleep(20); // Stands for the wait for a parcel.
  return { key: `shipment-${number}`, value: JSON.stringify({ grams: 500 + number }) };
}

main();
