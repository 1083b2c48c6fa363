// @aws-sdk/client-sqs and sqs-consumer. They take the endpoint and the key from the environment. The SDK checks each body's MD5.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, test } from "node:test";
import { QueueDoesNotExist, ReceiptHandleIsInvalid, SQS, paginateListQueues } from "@aws-sdk/client-sqs";
import { Consumer } from "sqs-consumer";

assert.match(process.env.AWS_ENDPOINT_URL, /^https?:\/\/127\.0\.0\.1:/);
const sqs = new SQS({ endpoint: process.env.AWS_ENDPOINT_URL, maxAttempts: 1 });
const limit = { timeout: 60_000 };
after(() => sqs.destroy());

async function createQueue(Attributes = {}) {
  const QueueName = randomUUID() + (Attributes.FifoQueue ? ".fifo" : "");
  return (await sqs.createQueue({ QueueName, Attributes })).QueueUrl;
}

async function attributes(QueueUrl) {
  return (await sqs.getQueueAttributes({ QueueUrl, AttributeNames: ["All"] })).Attributes;
}

async function assertEmpty(QueueUrl) {
  const all = await attributes(QueueUrl);
  assert.deepEqual([all.ApproximateNumberOfMessages, all.ApproximateNumberOfMessagesNotVisible], ["0", "0"]);
}

// Runs a consumer until it has deleted `count` messages. An error of the broker fails the test; one of the handler does not.
function consume(t, queueUrl, count, options) {
  const consumer = Consumer.create({ sqs, queueUrl, waitTimeSeconds: 20, ...options });
  t.after(() => consumer.stop({ abort: true }));
  return new Promise((resolve, reject) => {
    consumer.on("message_processed", () => --count || resolve());
    consumer.on("error", reject);
    consumer.start();
  });
}

test("a message comes back with its attributes", limit, async () => {
  const QueueUrl = await createQueue();
  const MessageBody = '<ü> "😀"\r\n';
  const MessageAttributes = {
    text: { DataType: "String", StringValue: "red" },
    bytes: { DataType: "Binary", BinaryValue: Uint8Array.of(0, 255) },
  };

  const sent = await sqs.sendMessage({ QueueUrl, MessageBody, MessageAttributes });
  const { Messages } = await sqs.receiveMessage({ QueueUrl, MessageAttributeNames: ["All"], MessageSystemAttributeNames: ["All"] });
  await sqs.deleteMessage({ QueueUrl, ReceiptHandle: Messages[0].ReceiptHandle });

  assert.deepEqual([Messages[0].MessageId, Messages[0].Body], [sent.MessageId, MessageBody]);
  assert.deepEqual(Messages[0].MessageAttributes, MessageAttributes);
  assert.equal(Messages[0].Attributes.ApproximateReceiveCount, "1");
  assert.ok(sent.$metadata.requestId);
  assert.equal((await sqs.receiveMessage({ QueueUrl })).Messages, undefined);
  await assertEmpty(QueueUrl);
});

test("an error has its class and its old code", limit, async () => {
  const QueueUrl = await createQueue();

  await assert.rejects(sqs.getQueueUrl({ QueueName: "none" }), QueueDoesNotExist);
  await assert.rejects(sqs.getQueueUrl({ QueueName: "none" }), { Code: "AWS.SimpleQueueService.NonExistentQueue" });
  await assert.rejects(sqs.deleteMessage({ QueueUrl, ReceiptHandle: "nonsense" }), ReceiptHandleIsInvalid);
});

test("queues are listed in pages", limit, async () => {
  const QueueNamePrefix = randomUUID();
  for (const ending of "abc") await sqs.createQueue({ QueueName: QueueNamePrefix + ending });

  const sizes = [];
  for await (const page of paginateListQueues({ client: sqs, pageSize: 2 }, { QueueNamePrefix })) sizes.push(page.QueueUrls.length);

  assert.deepEqual(sizes, [2, 1]);
});

test("a consumer gets the batches of a FIFO queue in order", limit, async (t) => {
  const QueueUrl = await createQueue({ FifoQueue: "true", ContentBasedDeduplication: "true" });
  const bodies = Array.from({ length: 30 }, (_, number) => `m${number}`);
  const handled = [];
  const handleMessageBatch = async (messages) => {
    handled.push(...messages.map((message) => message.Body));
    return messages;
  };

  const consuming = consume(t, QueueUrl, bodies.length, { batchSize: 10, handleMessageBatch });
  for (let first = 0; first < bodies.length; first += 10) {
    const Entries = bodies.slice(first, first + 10).map((body) => ({ Id: body, MessageBody: body, MessageGroupId: "g" }));
    await sqs.sendMessageBatch({ QueueUrl, Entries });
  }
  await consuming;

  assert.deepEqual(handled, bodies);
  await assertEmpty(QueueUrl);
});

test("a message whose handler always throws becomes a dead letter", limit, async (t) => {
  const dead = await createQueue();
  const RedrivePolicy = JSON.stringify({ deadLetterTargetArn: (await attributes(dead)).QueueArn, maxReceiveCount: 3 });
  const QueueUrl = await createQueue({ RedrivePolicy });
  await sqs.sendMessage({ QueueUrl, MessageBody: "poison" });
  let attempts = 0;
  const fail = async () => {
    attempts += 1;
    throw new Error("no");
  };

  await Promise.race([
    consume(t, QueueUrl, 1, { terminateVisibilityTimeout: true, handleMessage: fail }),
    consume(t, dead, 1, { handleMessage: async (message) => message }),
  ]);

  assert.equal(attempts, 3);
  await assertEmpty(QueueUrl);
});

test("heartbeats keep a message hidden for longer than its timeout", limit, async (t) => {
  const QueueUrl = await createQueue();
  await sqs.sendMessage({ QueueUrl, MessageBody: "slow" });
  let rival;
  const handleMessage = async (message) => {
    rival = await sqs.receiveMessage({ QueueUrl, WaitTimeSeconds: 5 });
    return message;
  };

  await consume(t, QueueUrl, 1, { visibilityTimeout: 4, heartbeatInterval: 0.7, handleMessage });

  assert.equal(rival.Messages, undefined);
  await assertEmpty(QueueUrl);
});
