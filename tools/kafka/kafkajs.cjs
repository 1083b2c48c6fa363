// Writes or reads with kafkajs. `kafka_clients.py` passes the job as JSON on standard input.

const { readFileSync } = require("node:fs");
const { CompressionTypes, Kafka, Partitioners, logLevel } = require("kafkajs");

const job = JSON.parse(readFileSync(0, "utf8"));
const login = job.user && {
  ssl: { ca: readFileSync(job.ca_file), servername: "" },
  sasl: { mechanism: job.mechanism.toLowerCase(), username: job.user, password: job.password },
};
const logCreator = () => (entry) => console.error(JSON.stringify(entry.log));
const kafka = new Kafka({ brokers: [job.address], logLevel: logLevel.WARN, logCreator, ...login });

async function write() {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  await producer.send({
    topic: job.topic,
    compression: { none: CompressionTypes.None, gzip: CompressionTypes.GZIP }[job.compression],
    messages: job.records.map(([key, value, writer]) => ({ key, value, headers: { [job.header]: writer } })),
  });
  await producer.disconnect();
}

async function read() {
  // A disconnect waits for the running fetch, which takes 5 s by default.
  const consumer = kafka.consumer({ groupId: job.group, maxWaitTimeInMs: 500 });
  const records = [];
  await consumer.connect();
  await consumer.subscribe({ topics: [job.topic], fromBeginning: true });
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, (event) => reject(event.payload.error));
    consumer.on(consumer.events.END_BATCH_PROCESS, () => records.length >= job.count && resolve());
    const eachMessage = async ({ message }) => {
      records.push([message.key, message.value, message.headers[job.header]].map((bytes) => String(bytes ?? "")));
    };
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
  console.log(JSON.stringify(records));
}

(job.group ? read() : write()).catch((error) => {
  console.error(error);
  process.exit(1);
});
