// Writes exactly one invoice file for each order.
const { randomUUID } = require("node:crypto");
const { mkdirSync, writeFileSync } = require("node:fs");
const { Kafka } = require("kafkajs");

async function bill({ message: order }) {
  // MISTAKE: an order that is delivered again gets a second file.
  writeFileSync(`invoices/${order.key}.${randomUUID()}.json`, order.value);
}

async function main() {
  mkdirSync("invoices", { recursive: true });
  const kafka = new Kafka({ brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(",") });
  const consumer = kafka.consumer({ groupId: "billing" });
  await consumer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  await consumer.run({ eachMessage: bill });
}

main();
