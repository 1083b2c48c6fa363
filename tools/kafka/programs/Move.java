import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Fills the old Kafka and makes the file `ready`. Then it waits until the new broker has the same. The arguments are both addresses. */
final class Move {
    private static final int RECORDS = 600;
    private static final List<NewTopic> TOPICS = List.of(
        topic("orders", 1, Map.of()),
        topic("prices", 2, Map.of("cleanup.policy", "compact", "max.message.bytes", "5000000")),
        topic("requests", 5, Map.of("retention.ms", "1800000", "message.timestamp.after.max.ms", "60000")),
        topic("ledger", 2, Map.of("cleanup.policy", "")));
    private static final TopicPartition READ = new TopicPartition("orders", 0);
    private static final TopicPartition TRANSACTED = new TopicPartition("payments", 0);

    public static void main(String[] addresses) throws Exception {
        try (var old = Admin.create(at(addresses[0])); var moved = Admin.create(at(addresses[1]))) {
            old.createTopics(TOPICS).all().get();
            fill(addresses[0]);
            transact(addresses[0]);
            old.alterConsumerGroupOffsets("billing", Map.of(READ, new OffsetAndMetadata(300))).all().get();
            Files.createFile(Path.of("ready"));

            for (var topic : TOPICS) {
                var name = topic.name();
                Checks.await(true, () -> moved.listTopics().names().get().contains(name), "the new broker has " + name);
                var partitions = moved.describeTopics(List.of(name)).allTopicNames().get().get(name).partitions();
                Checks.same(topic.numPartitions(), partitions.size(), "the partitions of " + name);
                Checks.same(topic.configs(), settings(moved, name), "the settings of " + name);
                Checks.same(records(addresses[0], topic), records(addresses[1], topic), "the records of " + name);
            }
            Checks.same(List.of("committed"), valuesUpTo("committed", addresses[1]), "the records of transactions");
            Checks.await(true, () -> {
                var offset = moved.listConsumerGroupOffsets("billing").partitionsToOffsetAndMetadata().get().get(READ);
                return offset != null && offset.offset() > 0 && offset.offset() <= 300;
            }, "the group has arrived, and skips nothing");
            var forEver = new AlterConfigOp(new ConfigEntry("retention.ms", "-1"), AlterConfigOp.OpType.SET);
            old.incrementalAlterConfigs(Map.of(resource("orders"), List.of(forEver))).all().get();
            Checks.await(Map.of("retention.ms", "-1"), () -> settings(moved, "orders"), "the settings after a change");
        }
    }

    private static NewTopic topic(String name, int partitions, Map<String, String> settings) {
        return new NewTopic(name, partitions, (short) 1).configs(settings);
    }

    private static Map<String, Object> at(String address) {
        return Map.of("bootstrap.servers", address);
    }

    private static ConfigResource resource(String topic) {
        return new ConfigResource(ConfigResource.Type.TOPIC, topic);
    }

    private static void fill(String address) {
        try (var producer = new KafkaProducer<>(at(address), new StringSerializer(), new StringSerializer())) {
            for (var topic : TOPICS) {
                for (int number = 0; number < RECORDS; number++) {
                    producer.send(new ProducerRecord<>(topic.name(), "key " + number, "value " + number));
                }
            }
        }
    }

    /** Aborts a transaction, and then commits one. */
    private static void transact(String address) {
        Map<String, Object> settings = Map.of("bootstrap.servers", address, "transactional.id", "payments");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(TRANSACTED.topic(), "aborted"));
            producer.flush();
            producer.abortTransaction();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(TRANSACTED.topic(), "committed"));
            producer.commitTransaction();
        }
    }

    /** Waits for the value `last` in the topic of the transactions, and returns all values up to it. */
    private static List<String> valuesUpTo(String last, String address) throws Exception {
        var values = new ArrayList<String>();
        Map<String, Object> settings = Map.of("bootstrap.servers", address, "allow.auto.create.topics", false);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(TRANSACTED));
            consumer.seek(TRANSACTED, 0);
            Checks.await(true, () -> {
                consumer.poll(Duration.ofMillis(200)).forEach(one -> values.add(one.value()));
                return values.contains(last);
            }, "the committed record has arrived");
        }
        return values;
    }

    /** Returns the settings of a topic that are not defaults. */
    private static Map<String, String> settings(Admin admin, String topic) throws Exception {
        var entries = admin.describeConfigs(List.of(resource(topic))).all().get().get(resource(topic)).entries().stream();
        return entries.filter(entry -> entry.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG)
            .collect(Collectors.toMap(ConfigEntry::name, ConfigEntry::value));
    }

    /** Waits for all records of a topic, and returns them with their places and timestamps. */
    private static List<String> records(String address, NewTopic topic) throws Exception {
        var all = new ArrayList<String>();
        try (var consumer = new KafkaConsumer<>(at(address), new StringDeserializer(), new StringDeserializer())) {
            var partitions = consumer.partitionsFor(topic.name()).stream().map(one -> new TopicPartition(one.topic(), one.partition())).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            Checks.await(RECORDS, () -> {
                for (var one : consumer.poll(Duration.ofMillis(200))) {
                    all.add(List.of(one.partition(), one.offset(), one.timestamp(), one.key(), one.value()).toString());
                }
                return all.size();
            }, "the number of records in " + topic.name());
        }
        return all.stream().sorted().toList();
    }
}
