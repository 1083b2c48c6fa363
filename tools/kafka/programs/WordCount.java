import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.processor.internals.DefaultKafkaClientSupplier;

/** Counts words with Kafka Streams and `exactly_once_v2`, and writes each new count. `once_run.py` says what such a program does. */
final class WordCount {
    public static void main(String[] arguments) {
        Checks.address = arguments[1];
        Checks.haltAtFailure();
        if (arguments[0].equals("loop")) {
            count(arguments[2]);
        } else {
            Loop.read(arguments[2]);
        }
    }

    private static void count(String name) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream("words")
            .flatMapValues(line -> List.of(line.replaceAll("[^a-z]+", " ").strip().split(" ")))
            .groupBy((_, word) -> word)
            .count()
            .toStream()
            .mapValues((word, count) -> word + " " + count)
            .to(name);
        var settings = Checks.settings(Map.of(
            "application.id", name,
            "processing.guarantee", "exactly_once_v2",
            "default.key.serde", Serdes.StringSerde.class,
            "default.value.serde", Serdes.StringSerde.class,
            "state.dir", "state",
            "statestore.cache.max.bytes", 0,
            "repartition.purge.interval.ms", 1000,
            "session.timeout.ms", 6000,
            "heartbeat.interval.ms", 1000));
        var streams = new KafkaStreams(builder.build(), new StreamsConfig(settings), new HoldingClients());
        streams.setStateListener((state, _) -> {
            if (state == KafkaStreams.State.PENDING_ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
    }

    private static final class HoldingClients extends DefaultKafkaClientSupplier {
        @Override
        public Producer<byte[], byte[]> getProducer(Map<String, Object> settings) {
            return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()) {
                @Override
                public void commitTransaction() {
                    Loop.hold(this);
                    super.commitTransaction();
                }
            };
        }
    }
}
