import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Two members of a group of any kind. Each reads `prices` from its start in a thread, and commits as its defaults say. */
final class Group {
    private static final Duration POLL = Duration.ofMillis(200);

    final GroupType kind;
    final String id;
    private final Admin admin;
    private final Queue<Integer> values = new ConcurrentLinkedQueue<>();
    private final List<Thread> members = new ArrayList<>();
    private volatile boolean isClosed;

    Group(Admin admin, GroupType kind, String id) throws Exception {
        this.admin = admin;
        this.kind = kind;
        this.id = id;
        if (kind == GroupType.SHARE) {
            var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, id), List.of(earliest))).all().get();
        }
        for (int count = 0; count < 2; count++) {
            var member = new Thread(kind == GroupType.SHARE ? this::share : this::consume);
            members.add(member);
            member.start();
        }
    }

    private void consume() {
        var settings = Checks.settings(Map.of("group.id", id, "group.protocol", kind.name(), "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(Clients.TOPIC));
            while (!isClosed) {
                consumer.poll(POLL).forEach(record -> values.add(Integer.valueOf(record.value())));
            }
        }
    }

    private void share() {
        var settings = Checks.settings(Map.of("group.id", id));
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(Clients.TOPIC));
            while (!isClosed) {
                consumer.poll(POLL).forEach(record -> values.add(Integer.valueOf(record.value())));
            }
        }
    }

    /** Waits until the group has read each of `expected` once, has committed up to `end`, and is stable with both members. */
    void awaitRead(List<Integer> expected, long end) throws Exception {
        Checks.await(expected, () -> values.stream().sorted().toList(), "the records of " + id);
        Checks.await(end, this::committed, "the sum of the offsets of " + id);
        // A share group gives each member all three partitions.
        var shares = kind == GroupType.SHARE ? List.of(3, 3) : List.of(1, 2);
        Checks.await(List.of(kind, GroupState.STABLE, shares), this::description, "the description of " + id);
    }

    long committed() throws Exception {
        if (kind == GroupType.SHARE) {
            var offsets = admin.listShareGroupOffsets(Map.of(id, new ListShareGroupOffsetsSpec())).all().get().get(id);
            return offsets.values().stream().mapToLong(one -> one.startOffset()).sum();
        }
        return admin.listConsumerGroupOffsets(id).all().get().get(id).values().stream().mapToLong(one -> one.offset()).sum();
    }

    /** Returns the kind, the state, and how many partitions each member has. */
    private List<Object> description() throws Exception {
        if (kind == GroupType.SHARE) {
            var group = admin.describeShareGroups(List.of(id)).all().get().get(id);
            var shares = group.members().stream().map(member -> member.assignment().topicPartitions().size());
            return List.of(kind, group.groupState(), shares.sorted().toList());
        }
        var group = admin.describeConsumerGroups(List.of(id)).all().get().get(id);
        var shares = group.members().stream().map(member -> member.assignment().topicPartitions().size());
        return List.of(group.type(), group.groupState(), shares.sorted().toList());
    }

    void close() throws InterruptedException {
        isClosed = true;
        for (var member : members) {
            member.join();
        }
    }
}
