import java.util.*;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.function.Function;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.message.OffsetCommitRequestData.*;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.utils.Utils;

/** The episodes about the state that passing clients leave behind. */
final class Leftovers extends Stage {
    private static final int OFFSETS = 12;
    /** The connections to each broker, and the requests in flight on each. */
    private static final int CONNECTIONS = 32;
    private static final int WINDOW = 16;

    /** Short-lived idempotent producers come and go. One that was idle meanwhile must be able to go on. */
    static void producers() throws Exception {
        int partitions = 50;
        int count = volume(1200, 12_000);
        String topic = topic("jobs", partitions, "");
        try (var idle = Client.JAVA.named("idle producer").producer()) {
            idle.send(new ProducerRecord<>(topic, 0, null, new byte[8])).get();
            inParallel(CONNECTIONS, connection -> {
                try (Raw raw = new Raw("passing producers", brokers().get(0))) {
                    for (int job = connection; job < count; job += CONNECTIONS) {
                        Optional<AbstractResponse> response;
                        while ((response = raw.send(initProducerId(null)).receive()).isEmpty()) Thread.sleep(20);
                        raw.send(Raw.produce(topic, partitions, ((InitProducerIdResponse) response.get()).data().producerId(), 8)).receive();
                    }
                }
            });
            long offset = idle.send(new ProducerRecord<>(topic, 0, null, new byte[8])).get().offset();
            require(offset == count + 1, "the idle producer's record has the offset " + offset);
        }
    }

    /** Jobs leave groups and transactional ids behind. Old and new applications must be served, also after a restart. */
    static void groupsAndIds() throws Exception {
        String topic = topic("input", OFFSETS, "");
        applications();
        // Each round uses the same names, as if those of the round before had expired.
        List<String> groups = numbered(volume(6000, 100_000), number -> "console-consumer-" + number);
        List<String> ids = numbered(volume(48_000, 1_200_000), number -> "flink-sink-" + number % 16 + "-" + number / 16);
        attempt("leaving groups", () -> leave("groups", groups, "__consumer_offsets", group -> commit(group, topic)));
        attempt("leaving ids", () -> leave("transactional ids", ids, "__transaction_state", Leftovers::initProducerId));
        attempt("before the restart", Leftovers::applications);
        attempt("monitoring", () -> monitor(groups, ids));
        restart(settings.shards());
        attempt("after the restart", Leftovers::applications);
        monitor(groups, ids);
    }

    /** Lists the groups and the open transactions, and asks about many of them in one call. */
    private static void monitor(List<String> groups, List<String> ids) throws Exception {
        try (Admin admin = admin("lag monitor")) {
            require(admin.listGroups().all().get().size() >= groups.size(), "groups are missing");
            openTransactions(admin).get();
            admin.describeTransactions(numbered(1000, number -> ids.get(number * (ids.size() / 1000)))).all().get();
            var watched = each(groups.subList(0, groups.size() / 8), new ListConsumerGroupOffsetsSpec());
            var offsets = admin.listConsumerGroupOffsets(watched).all().get();
            require(offsets.values().stream().allMatch(it -> it.size() == OFFSETS), "offsets are missing");
        }
    }

    static KafkaFuture<?> openTransactions(Admin admin) {
        return admin.listTransactions(new ListTransactionsOptions().filterStates(List.of(TransactionState.ONGOING))).all();
    }

    /** Each library writes a transaction and reads it in a group, under its old names and under new ones. */
    private static void applications() throws Exception {
        inParallel(4, number -> {
            Client library = Client.DEFAULTS.get(number % 2);
            String name = number < 2 ? "old-" + number : unique("new");
            Client client = library.named((number < 2 ? "old " : "new ") + library.name());
            new Flow(topic("output", 2, "")).write(client.transactional(name), Load.of(100, 100)).check(client.with("group.id=" + name));
        });
    }

    /** Sends a request for each key to its coordinator, and repeats those that fail. */
    private static void leave(String what, List<String> keys, String log, Function<String, AbstractRequest> request) throws Exception {
        double began = now();
        var coordinators = setup.describeTopics(List.of(log)).allTopicNames().get().get(log).partitions();
        List<Queue<String>> ofBroker = numbered(brokers().size(), broker -> new ConcurrentLinkedQueue<>());
        for (String key : keys) ofBroker.get(coordinators.get(Utils.abs(key.hashCode()) % coordinators.size()).leader().id() - 1).add(key);
        inParallel(CONNECTIONS * brokers().size(), number -> {
            Queue<String> queue = ofBroker.get(number / CONNECTIONS);
            try (Raw raw = new Raw("passing " + what, brokers().get(number / CONNECTIONS))) {
                while (!queue.isEmpty()) {
                    var window = new ArrayList<>(Stream.generate(queue::poll).limit(WINDOW).filter(Objects::nonNull).toList());
                    until("the coordinators accept " + window.stream().findFirst().orElse(""), () -> {
                        raw.send(window.stream().map(request).toList());
                        for (String key : List.copyOf(window)) if (raw.succeeds()) window.remove(key);
                        return window.isEmpty();
                    });
                }
            }
        });
        Report.note("%,d %s in %.1f s", keys.size(), what, now() - began);
    }

    private static AbstractRequest initProducerId(String id) {
        return new InitProducerIdRequest.Builder(new InitProducerIdRequestData().setTransactionalId(id).setTransactionTimeoutMs(60_000)).build((short) 4);
    }

    private static AbstractRequest commit(String group, String topic) {
        var offsets = numbered(OFFSETS, index -> new OffsetCommitRequestPartition().setPartitionIndex(index));
        var topics = List.of(new OffsetCommitRequestTopic().setName(topic).setPartitions(offsets));
        return new OffsetCommitRequest(new OffsetCommitRequestData().setGroupId(group).setTopics(topics), (short) 8);
    }
}
