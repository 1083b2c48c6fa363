// Consumes, transforms and produces with kafkajs. `once_run.py` says what such a program does.

const { existsSync, writeFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

const [job, addresses, name] = process.argv.slice(2);
// The producer and the consumer each get their own. In a shared one, the consumer would take the offsets of an aborted transaction.
const kafka = () => new Kafka({ brokers: addresses.split(","), logLevel: logLevel.WARN });

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function consumerOf(topic, groupId) {
  // kafkajs has no static members, so a new start waits for the end of the old session.
  const consumer = kafka().consumer({ groupId, maxWaitTimeInMs: 200, sessionTimeout: 6000, heartbeatInterval: 1000 });
  consumer.on(consumer.events.CRASH, (event) => fail(event.payload.error));
  await consumer.connect();
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  return consumer;
}

async function loop() {
  const producer = kafka().producer({ transactionalId: name, idempotent: true, createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  // kafkajs cannot wait for pending offsets. This ends the transaction of an earlier run before the consumer asks.
  await (await producer.transaction()).abort();

  async function begin(messages, partition, offset) {
    const transaction = await producer.transaction();
    await transaction.send({ topic: name, messages });
    await transaction.sendOffsets({ consumerGroupId: name, topics: [{ topic: "words", partitions: [{ partition, offset: String(offset) }] }] });
    return transaction;
  }

  async function transform({ partition, messages }) {
    const outputs = messages.map(({ value }) => ({ partition, value: String(value).toUpperCase() }));
    const transaction = await begin(outputs, partition, Number(messages.at(-1).offset) + 1);
    while (existsSync("hold")) {
      writeFileSync("holding", "");
      await sleep(50);
    }
    await transaction.commit();
    const doomed = await begin([0, 2, 4].map((partition) => ({ partition, value: "aborted" })), 0, 0);
    await doomed.abort();
  }

  const consumer = await consumerOf("words", name);
  // kafkajs joins again while a transaction runs, and would then go on from the offset before it.
  let joins = 0;
  consumer.on(consumer.events.GROUP_JOIN, () => ++joins > 1 && fail("the consumer has joined again"));
  // After an error, kafkajs would give the batch again, although its commit may have succeeded.
  await consumer.run({ autoCommit: false, eachBatch: ({ batch }) => transform(batch).catch(fail) });
}

async function read() {
  const consumer = await consumerOf(name, `${name}-reader`);
  const ended = new Set();
  consumer.on(consumer.events.END_BATCH_PROCESS, ({ payload }) => {
    if (payload.offsetLag === "0" && ended.add(payload.partition).size === 6) {
      process.exit(0);
    }
  });
  await consumer.run({ eachMessage: async ({ partition, message }) => console.log(`read ${partition} ${message.offset} ${message.value}`) });
}

({ loop, read })[job]().catch(fail);
