import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.function.Predicate;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.FindCoordinatorRequestData;
import org.apache.kafka.common.message.ReadShareGroupStateSummaryRequestData;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.StringSerializer;

/** One part of the transcript, with its topic, its group, and the helpers that all stories use. */
final class Story {
    /** How long a story waits for something that must happen. */
    static final long WAIT_MS = 60_000;
    /** How long a story waits for a state that it then prints, whether it was reached or not. */
    private static final long SETTLE_MS = 15_000;
    private static final Set<String> OMITTED =
            Set.of("throttleTimeMs", "errorMessage", "acknowledgeErrorMessage", "statusDetail", "host", "port", "endpointInformationEpoch",
                    "taskOffsetIntervalMs");
    /** These epochs count steps whose number depends on timing. */
    private static final Set<String> EPOCHS =
            Set.of("memberEpoch", "groupEpoch", "assignmentEpoch", "stateEpoch");

    final String bootstrap;
    final Admin admin;
    /** The name of the story's first topic and of its first group. */
    final String name;
    private final String title;
    private final String prefix;
    private final Map<String, String> namesById = new HashMap<>();
    private final List<AutoCloseable> open = new ArrayList<>();
    private final StringBuilder transcript = new StringBuilder();
    private Wire wire;
    private KafkaProducer<String, String> producer;

    Story(String title, String bootstrap, String prefix, Admin admin) {
        this.title = title;
        this.bootstrap = bootstrap;
        this.prefix = prefix;
        this.admin = admin;
        this.name = prefix + title;
    }

    /** Plays the story and returns its lines. A failure becomes its last line. */
    String tell(Queues.Plot plot) throws Exception {
        try {
            plot.play(this);
        } catch (Exception failure) {
            failure.printStackTrace();
            say("FAILED", failure);
        }
        for (AutoCloseable client : open) {
            client.close();
        }
        return transcript.toString();
    }

    /** Makes the broker create both coordinators' topics, and waits until all their partitions are loaded. */
    void awaitCoordinators() throws Exception {
        Uuid id = createTopic(name, 1);
        for (String group : List.of("a", "b", "c", "d", "e", "f", "g", "h")) {
            admin.listConsumerGroupOffsets(group).all().get();
            call(new FindCoordinatorRequestData().setKeyType((byte) 2).setCoordinatorKeys(List.of(group + ":" + id + ":0")));
            var partition = new ReadShareGroupStateSummaryRequestData.PartitionData();
            var topic = new ReadShareGroupStateSummaryRequestData.ReadStateSummaryData().setTopicId(id).setPartitions(List.of(partition));
            var request = new ReadShareGroupStateSummaryRequestData().setGroupId(group).setTopics(List.of(topic));
            await("the share coordinator", () -> !render(call(request)).contains("COORDINATOR"));
        }
    }

    void say(String question, Object answer) {
        String text = answer instanceof ApiMessage message ? render(message) : String.valueOf(answer);
        transcript.append(title + ": " + question + "\t" + text.replace(prefix, "").replace('\n', ' ') + "\n");
    }

    /** Prints a call's result, or the class of its exception. */
    void attempt(String question, Callable<?> call) {
        try {
            Object result = call.call();
            say(question, result == null ? "ok" : result);
        } catch (Exception failure) {
            say(question, (failure instanceof ExecutionException ? failure.getCause() : failure).getClass().getSimpleName());
        }
    }

    /** Sends a request and prints the response. */
    void ask(String question, ApiMessage request) {
        attempt(question, () -> {
            try {
                return call(request);
            } catch (java.io.IOException failure) {
                wire = null;
                throw failure;
            }
        });
    }

    <T extends ApiMessage> T call(ApiMessage request) throws Exception {
        if (wire == null) {
            wire = closeLater(new Wire(bootstrap));
        }
        return wire.call(request);
    }

    <T extends AutoCloseable> T closeLater(T client) {
        open.add(client);
        return client;
    }

    static void await(String what, Callable<Boolean> condition) throws Exception {
        for (long end = System.currentTimeMillis() + WAIT_MS; !condition.call(); Thread.sleep(100)) {
            if (System.currentTimeMillis() > end) {
                throw new IllegalStateException("timed out waiting for " + what);
            }
        }
    }

    /** Repeats a call until its result is the expected one or the time is up, and returns the last result. */
    static <T> T settled(Callable<T> call, Predicate<T> isExpected) throws Exception {
        long end = System.currentTimeMillis() + SETTLE_MS;
        T result = call.call();
        for (; !isExpected.test(result) && System.currentTimeMillis() < end; result = call.call()) {
            Thread.sleep(100);
        }
        return result;
    }

    /** Creates a topic with settings of the form key=value, and waits until it is served. */
    Uuid createTopic(String topic, int partitions, String... settings) throws Exception {
        NewTopic wanted = new NewTopic(topic, partitions, (short) 1).configs(pairs(settings));
        Uuid id = admin.createTopics(List.of(wanted)).topicId(topic).get();
        namesById.put(id.toString(), "#" + topic);
        await(topic, () -> admin.listTopics().names().get().contains(topic));
        admin.listOffsets(Map.of(new TopicPartition(topic, 0), OffsetSpec.latest())).all().get();
        return id;
    }

    /** Creates the story's topic with one partition, and lets its group begin at the earliest offset. */
    Uuid createQueue(String... groupSettings) throws Exception {
        configure(name, "share.auto.offset.reset=earliest");
        configure(name, groupSettings);
        return createTopic(name, 1);
    }

    /** Changes a group's settings, and waits until the broker has them. */
    void configure(String group, String... settings) throws Exception {
        ConfigResource resource = new ConfigResource(ConfigResource.Type.GROUP, group);
        for (var setting : pairs(settings).entrySet()) {
            var change = new AlterConfigOp(new ConfigEntry(setting.getKey(), setting.getValue()), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
            await(setting.getKey(), () -> setting.getValue().equals(
                    admin.describeConfigs(List.of(resource)).all().get().get(resource).get(setting.getKey()).value()));
        }
    }

    /** A producer that sends a batch only when it is flushed. */
    KafkaProducer<String, String> newProducer(String... settings) {
        Map<String, Object> all = new HashMap<>(pairs(settings));
        all.putAll(Map.of("bootstrap.servers", bootstrap, "linger.ms", 30_000));
        return closeLater(new KafkaProducer<>(all, new StringSerializer(), new StringSerializer()));
    }

    /** Writes batches of these sizes to the story's topic. */
    void write(int... batches) throws Exception {
        for (int records : batches) {
            writeAt(System.currentTimeMillis(), new String[records]);
        }
    }

    /** Writes one batch with these keys. */
    void writeAt(long timestamp, String... keys) throws Exception {
        if (producer == null) {
            producer = newProducer();
        }
        var sent = java.util.Arrays.stream(keys).map(key -> producer.send(new ProducerRecord<>(name, 0, timestamp, key, "job"))).toList();
        producer.flush();
        sent.get(0).get();
    }

    TopicPartition partition() {
        return new TopicPartition(name, 0);
    }

    /**
     * Prints the lag of the story's group, once it is the expected one. The start offset is left out, because
     * Apache Kafka stores the one from before the last acknowledgement, and Ringlog the one after it.
     */
    void sayLag(String question, long expectedLag) throws Exception {
        var spec = Map.of(name, new ListShareGroupOffsetsSpec().topicPartitions(List.of(partition())));
        say(question, settled(() -> {
            var found = admin.listShareGroupOffsets(spec).partitionsToOffsetInfo(name).get().get(partition());
            return found == null ? "none" : "lag " + found.lag().orElse(-1L);
        }, text -> text.equals(expectedLag < 0 ? "none" : "lag " + expectedLag)));
    }

    static Map<String, String> pairs(String... settings) {
        Map<String, String> map = new TreeMap<>();
        for (String setting : settings) {
            map.put(setting.split("=", 2)[0], setting.split("=", 2)[1]);
        }
        return map;
    }

    /** A message with all its fields but the omitted ones. Lists are sorted, because their order means nothing. */
    String render(ApiMessage message) {
        return render("", Wire.json(message));
    }

    private String render(String field, JsonNode node) {
        List<String> parts = new ArrayList<>();
        if (node.isObject()) {
            node.properties().stream().filter(entry -> !OMITTED.contains(entry.getKey()))
                    .forEach(entry -> parts.add(entry.getKey() + "=" + render(entry.getKey(), entry.getValue())));
            return "{" + String.join(" ", parts) + "}";
        }
        if (node.isArray()) {
            node.forEach(item -> parts.add(render(field, item)));
            return parts.stream().sorted().toList().toString();
        }
        if (field.toLowerCase().endsWith("errorcode")) {
            return Errors.forCode(node.shortValue()).name();
        }
        return EPOCHS.contains(field) && node.asInt() > 0 ? "positive" : namesById.getOrDefault(node.asText(), node.asText());
    }
}
