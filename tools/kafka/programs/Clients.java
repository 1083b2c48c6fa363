import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.serialization.StringSerializer;

/** Uses a broker through Java's client, and fails at a wrong answer. The argument is the broker's address. `tool_programs.py` runs it. */
final class Clients {
    static final String TOPIC = "prices";

    public static void main(String[] arguments) throws Exception {
        Checks.address = arguments[0];
        Checks.haltAtFailure();
        try (var admin = Admin.create(Checks.settings(Map.of())); var producer = producer(Map.of())) {
            var topic = new NewTopic(TOPIC, Optional.of(3), Optional.empty()).configs(Map.of("cleanup.policy", "compact"));
            admin.createTopics(List.of(topic)).all().get();
            var early = groups(admin, "early");
            write(producer, 0, 100);
            int next = 100;
            for (var compression : List.of("gzip", "snappy", "lz4", "zstd")) {
                try (var compressing = producer(Map.of("compression.type", compression))) {
                    write(compressing, next, next + 25);
                }
                next += 25;
            }
            for (var group : early) {
                group.awaitRead(IntStream.range(0, 200).boxed().toList(), 200);
            }

            Files.createFile(Path.of("ready"));
            Checks.await(true, () -> Files.exists(Path.of("restarted")), "the broker has restarted");

            // A member that reads before it has joined again cannot commit once another has, so its records would come twice.
            for (var group : early) {
                group.awaitRead(IntStream.range(0, 200).boxed().toList(), 200);
            }
            write(producer, 200, 300);
            var late = groups(admin, "late");
            // Of the first 200, those with a key of their own stay, and the last of each other key.
            var kept = IntStream.range(0, 300).filter(value -> value % 10 == 5 || value >= 190).boxed().toList();
            for (var group : late) {
                group.awaitRead(kept, 300);
            }
            for (var group : early) {
                group.awaitRead(IntStream.range(0, 300).boxed().toList(), 300);
            }
            Administration.listsGroups(admin, early);
            for (var group : early) {
                group.close();
            }
            for (var group : late) {
                group.close();
            }
            Administration.changesGroups(admin, early);
            Administration.changesTopics(admin, producer);
        }
    }

    private static KafkaProducer<String, String> producer(Map<String, Object> more) {
        return new KafkaProducer<>(Checks.settings(more), new StringSerializer(), new StringSerializer());
    }

    private static List<Group> groups(Admin admin, String name) throws Exception {
        var groups = new ArrayList<Group>();
        for (var kind : List.of(GroupType.CLASSIC, GroupType.CONSUMER, GroupType.SHARE)) {
            groups.add(new Group(admin, kind, name + "-" + kind));
        }
        return groups;
    }

    /** Every tenth value has a key of its own, and the others share nine keys. So a compaction leaves gaps between records. */
    private static void write(KafkaProducer<String, String> producer, int from, int to) throws Exception {
        var answers = new ArrayList<Future<?>>();
        for (int value = from; value < to; value++) {
            var key = value % 10 == 5 ? "own-" + value : "shared-" + value % 10;
            answers.add(producer.send(new ProducerRecord<>(TOPIC, key, String.valueOf(value))));
        }
        for (var answer : answers) {
            answer.get();
        }
    }
}
