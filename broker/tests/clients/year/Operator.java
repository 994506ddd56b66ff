import java.io.*;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.utils.internals.Exit;
import org.apache.kafka.tools.TopicCommand;

/** The episodes about an operator's work, while applications write and read. */
final class Operator extends Stage {
    private static final int PARTITIONS = 2;

    private static Flow busyTopic(String name, List<Client> producers) throws Exception {
        return new Flow(topic(name, PARTITIONS, "")).write(producers, Load.endless(volume(300, 1500), 500)).awaitStart();
    }

    /** The leader's replicas move back and forth between its two log directories. */
    static void move() throws Exception {
        Flow flow = busyTopic("moved", Client.PRODUCERS).follow(Client.JAVA);
        try (Admin admin = admin("operator")) {
            var dirs = List.copyOf(admin.describeLogDirs(List.of(1)).allDescriptions().get().get(1).keySet());
            var replicas = numbered(PARTITIONS, index -> new TopicPartitionReplica(flow.topic, index, 1));
            for (int number = 0; number < size(3, 10); number++) {
                String target = dirs.get(number % 2);
                admin.alterReplicaLogDirs(each(replicas, target)).all().get();
                until("the moves end", () -> admin.describeReplicaLogDirs(replicas).all().get().values().stream()
                        .allMatch(it -> target.equals(it.getCurrentReplicaLogDir()) && it.getFutureReplicaLogDir() == null));
            }
        }
        flow.stop().finish();
    }

    /** Settings change, partitions are added, and records, a group and a topic are deleted. Then replicas move. */
    static void routine() throws Exception {
        try (Admin admin = admin("operator")) {
            Flow flow = busyTopic("routine", Client.PRODUCERS).follow(Client.JAVA.named("Java consumer").with("group.id=routine"));
            for (String change : List.of("segment.bytes=1048576", "retention.ms=3600000", "compression.type=lz4", "segment.ms=200")) {
                configure(admin, new ConfigResource(ConfigResource.Type.TOPIC, flow.topic), change);
                flow.catchUp();
                Map<TopicPartition, RecordsToDelete> consumed = new HashMap<>();
                admin.listConsumerGroupOffsets("routine").partitionsToOffsetAndMetadata().get()
                        .forEach((partition, it) -> consumed.put(partition, RecordsToDelete.beforeOffset(it.offset())));
                timed("operator", () -> admin.deleteRecords(consumed).all().get());
            }
            configure(admin, new ConfigResource(ConfigResource.Type.BROKER, ""), "log.retention.ms=864000000");
            String retired = lastingTopic("retired", size(20, 200), "");
            timed("operator", () -> admin.deleteTopics(List.of(retired)).all().get());
            flow.stop().finish();
            timed("operator", () -> admin.deleteConsumerGroups(List.of("routine")).all().get());

            Flow grown = busyTopic("grown", Client.IDEMPOTENT);
            if (brokers().size() > 1) Report.expect(NEW_LEADER + "|" + NEW_PARTITION);
            timed("operator", () -> admin.createPartitions(Map.of(grown.topic, NewPartitions.increaseTo(12))).all().get());
            awaitServed(grown.topic, 12);
            grown.write(Client.JAVA, Load.of(1000, 1000)).follow(Client.JAVA.with("group.protocol=consumer")).catchUp();
            for (var replicas : brokers().size() == 1 ? List.of(List.of(1)) : List.of(List.of(2, 3), List.of(3, 1), List.of(1, 2, 3))) {
                admin.alterPartitionReassignments(each(partitions(grown.topic, 12), Optional.of(new NewPartitionReassignment(replicas)))).all().get();
                until("the reassignment ends", () -> admin.listPartitionReassignments().reassignments().get().isEmpty());
                grown.catchUp();
            }
            grown.stop().finish();
        }
    }

    private static void configure(Admin admin, ConfigResource resource, String change) throws Exception {
        var operation = new AlterConfigOp(new ConfigEntry(change.split("=")[0], change.split("=")[1]), AlterConfigOp.OpType.SET);
        timed("operator", () -> admin.incrementalAlterConfigs(Map.of(resource, List.of(operation))).all().get());
    }

    static void rollingRestart() throws Exception {
        Flow flow = busyTopic("restarted", Client.IDEMPOTENT).follow(Client.JAVA);
        flow.catchUp();
        restart(settings.shards());
        flow.catchUp();
        flow.stop().finish();
    }

    /** Many topics are created, described and deleted. */
    static void topics() throws Exception {
        int step = size(100, 500);
        // Apache Kafka needs many minutes for 24,000 topics, and a file descriptor for each.
        int steps = volume(300, settings.isKafka() ? 2000 : 24_000) / step;
        List<List<String>> batches = numbered(steps, batch -> numbered(step, number -> unique("customer")));
        try (Admin admin = admin("operator")) {
            double began = now();
            for (List<String> names : batches) {
                admin.createTopics(names.stream().map(name -> new NewTopic(name, 1, (short) 1)).toList()).all().get();
                awaitServed(names.get(step - 1), 1);
            }
            Report.note("created %,d topics in %.1f s", steps * step, now() - began);
            attempt("kafka-topics --describe", () -> describe(steps * step));
            attempt("kafka-log-dirs", () -> admin.describeLogDirs(List.of(1)).allDescriptions().get());
            var all = batches.stream().flatMap(List::stream).map(name -> new TopicPartition(name, 0)).toList();
            attempt("kafka-get-offsets", () -> setup.listOffsets(each(all, OffsetSpec.latest())).all().get());
            attempt("a customer", () -> new Flow(all.get(0).topic()).write(Client.DEFAULTS, Load.of(100, 100)).check(Client.RDKAFKA));
            for (List<String> names : batches) admin.deleteTopics(names).all().get();
            // The brokers serve this topic once they have applied the deletions.
            topic("after", 1, "");
        }
    }

    private static void describe(int count) {
        ByteArrayOutputStream output = new ByteArrayOutputStream();
        System.setOut(new PrintStream(output));
        Exit.setExitProcedure((status, message) -> {});
        TopicCommand.main("--bootstrap-server", settings.bootstrap(), "--describe");
        String text = output.toString();
        long described = text.lines().filter(it -> it.startsWith("Topic: customer")).count();
        require(described >= count, "it shows " + described + " topics, and ends with: " + text.lines().reduce("", (before, last) -> last));
    }
}
