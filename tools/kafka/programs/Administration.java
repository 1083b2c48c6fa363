import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.GroupListing;
import org.apache.kafka.clients.admin.ListGroupsOptions;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.GroupNotEmptyException;
import org.apache.kafka.common.errors.TopicExistsException;

/** The calls of the admin client that Kafka's scripts, such as `kafka-topics`, and Kafka Streams make. */
final class Administration {
    /** The groups have members. */
    static void listsGroups(Admin admin, List<Group> groups) throws Exception {
        for (var group : groups) {
            var listed = admin.listGroups(new ListGroupsOptions().withTypes(Set.of(group.kind))).all().get();
            var ids = listed.stream().map(GroupListing::groupId).collect(Collectors.toSet());
            Checks.same(Set.of("early-" + group.kind, "late-" + group.kind), ids, "the groups of the kind " + group.kind);
            var refusal = Checks.refusal(() -> admin.deleteConsumerGroups(List.of(group.id)).all().get(), "deleting " + group.id);
            Checks.same(GroupNotEmptyException.class, refusal.getClass(), "the refusal to delete " + group.id);
        }
    }

    /** The members of the groups have left. */
    static void changesGroups(Admin admin, List<Group> groups) throws Exception {
        var partitions = List.of(0, 1, 2).stream().map(index -> new TopicPartition(Clients.TOPIC, index)).toList();
        for (var group : groups.stream().filter(one -> one.kind != GroupType.SHARE).toList()) {
            var offsets = partitions.stream().collect(Collectors.toMap(partition -> partition, partition -> new OffsetAndMetadata(1)));
            admin.alterConsumerGroupOffsets(group.id, offsets).all().get();
            Checks.same(3L, group.committed(), "the offsets of " + group.id + " after a reset");
            admin.deleteConsumerGroupOffsets(group.id, Set.of(partitions.get(0))).all().get();
            Checks.same(2L, group.committed(), "the offsets of " + group.id + " without one");
            admin.deleteConsumerGroups(List.of(group.id)).all().get();
            Checks.same(0L, group.committed(), "the offsets of the deleted " + group.id);
        }
    }

    static void changesTopics(Admin admin, Producer<String, String> producer) throws Exception {
        var name = "words-repartition";
        // Kafka Streams gives these to a topic for repartitioning.
        var settings = Map.of(
            "cleanup.policy", "delete", "segment.bytes", "52428800", "retention.ms", "-1", "message.timestamp.type", "CreateTime");
        var topic = List.of(new NewTopic(name, Optional.of(1), Optional.empty()).configs(settings));
        var id = admin.createTopics(topic).topicId(name).get();
        var refusal = Checks.refusal(() -> admin.createTopics(topic).all().get(), "a second topic of a name");
        Checks.same(TopicExistsException.class, refusal.getClass(), "the refusal of a second topic");
        admin.createPartitions(Map.of(name, NewPartitions.increaseTo(2))).all().get();
        var described = admin.describeTopics(List.of(name)).allTopicNames().get().get(name);
        Checks.same(List.of(id, 2), List.of(described.topicId(), described.partitions().size()), "the topic's id and partitions");
        Checks.same(Map.of(), admin.listPartitionReassignments().reassignments().get(), "the reassignments");

        var resource = new ConfigResource(ConfigResource.Type.TOPIC, name);
        var day = new AlterConfigOp(new ConfigEntry("retention.ms", "86400000"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(day))).all().get();
        Checks.same("86400000", admin.describeConfigs(List.of(resource)).all().get().get(resource).get("retention.ms").value(), "retention.ms");

        var first = new TopicPartition(name, 0);
        for (long time : new long[] {1000, 2000, 4000, 3000}) {
            producer.send(new ProducerRecord<>(name, 0, time, "key", "value")).get();
        }
        admin.deleteRecords(Map.of(first, RecordsToDelete.beforeOffset(1))).all().get();
        var offsets = Map.of(OffsetSpec.earliest(), 1L, OffsetSpec.maxTimestamp(), 2L, OffsetSpec.forTimestamp(2500), 2L, OffsetSpec.latest(), 4L);
        for (var spec : offsets.keySet()) {
            Checks.same(offsets.get(spec), admin.listOffsets(Map.of(first, spec)).all().get().get(first).offset(), "the offset of " + spec);
        }
        int node = admin.describeCluster().controller().get().id();
        var directory = admin.describeLogDirs(List.of(node)).allDescriptions().get().get(node).values().iterator().next();
        Checks.same(true, directory.replicaInfos().get(first).size() > 0, "the partition has a size");
        Checks.same(true, directory.totalBytes().getAsLong() > directory.usableBytes().getAsLong(), "the disk has a size");

        admin.deleteTopics(List.of(name)).all().get();
        Checks.same(Set.of(Clients.TOPIC), admin.listTopics().names().get(), "the topics");
    }
}
