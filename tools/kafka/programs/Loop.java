import java.io.File;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Consumes, transforms and produces with Java's client. `once_run.py` says what such a program does. */
final class Loop {
    private static final Duration POLL = Duration.ofMillis(100);

    public static void main(String[] arguments) {
        Checks.address = arguments[1];
        Checks.haltAtFailure();
        if (arguments[0].equals("loop")) {
            loop(arguments[2]);
        } else {
            read(arguments[2]);
        }
    }

    private static KafkaConsumer<String, String> consumer(Map<String, Object> more) {
        var settings = Checks.settings(more);
        settings.putAll(Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest", "enable.auto.commit", false));
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private static void loop(String name) {
        var producer = new KafkaProducer<>(Checks.settings(Map.of("transactional.id", name)), new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        var consumer = consumer(Map.of("group.id", name, "group.instance.id", name));
        consumer.subscribe(List.of("words"));
        while (true) {
            var records = consumer.poll(POLL);
            if (records.isEmpty()) {
                continue;
            }
            producer.beginTransaction();
            records.forEach(one -> producer.send(new ProducerRecord<>(name, one.partition(), null, one.value().toUpperCase())));
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            hold(producer);
            producer.commitTransaction();

            producer.beginTransaction();
            List.of(0, 2, 4).forEach(partition -> producer.send(new ProducerRecord<>(name, partition, null, "aborted")));
            producer.sendOffsetsToTransaction(Map.of(new TopicPartition("words", 0), new OffsetAndMetadata(0)), consumer.groupMetadata());
            producer.flush();
            producer.abortTransaction();
        }
    }

    /** Keeps the transaction open, with all its records at the broker, while there is a file `hold`. */
    static void hold(KafkaProducer<?, ?> producer) {
        while (new File("hold").exists()) {
            producer.flush();
            try {
                new File("holding").createNewFile();
            } catch (IOException failure) {
                throw new AssertionError(failure);
            }
            LockSupport.parkNanos(POLL.toNanos());
        }
    }

    static void read(String name) {
        try (var consumer = consumer(Map.of())) {
            var partitions = IntStream.range(0, 6).mapToObj(partition -> new TopicPartition(name, partition)).toList();
            consumer.assign(partitions);
            var ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(one -> consumer.position(one) != ends.get(one))) {
                consumer.poll(POLL).forEach(one -> IO.println("read " + one.partition() + " " + one.offset() + " " + one.value()));
            }
        }
    }
}
