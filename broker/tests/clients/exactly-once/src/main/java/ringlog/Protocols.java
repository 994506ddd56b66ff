package ringlog;

import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.StreamsGroupMemberAssignment.TaskIds;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.StreamJoined;
import org.apache.kafka.streams.kstream.TimeWindows;

/**
 * One application with a word count, a join and windows runs with exactly_once_v2 in a streams group
 * (KIP-1071), moves to the classic protocol, and migrates back. Its state must survive each step.
 *
 * <p>The program prints a transcript: a question, a tab and the answer on each line. It also computes
 * the results itself, and fails if those of Kafka Streams differ. The names of its topics begin with
 * --application, and its instances keep their state in folders under --state.
 */
final class Protocols {
    private static final int PARTITIONS = 2;
    private static final int ORDERS_PER_ROUND = 100;
    private static final long WAIT_MS = 120_000;
    private static final long MINUTE_MS = 60_000;
    private static final Duration JOIN_WINDOW = Duration.ofSeconds(10);
    /** No record is ever late, so the results do not depend on the order of processing. */
    private static final Duration GRACE = Duration.ofDays(1);
    private static final List<String> OUTPUTS = List.of("counts", "paid", "minutes");

    private final ExactlyOnce.Options options;
    private final PrintStream out;
    private final String application;
    private final Admin admin;
    private final KafkaProducer<String, String> producer;
    private final KafkaConsumer<String, String> reader;
    private final long start = (System.currentTimeMillis() / MINUTE_MS - 60) * MINUTE_MS;
    private final Random random = new Random(1);
    private final AtomicInteger failedThreads = new AtomicInteger();
    /** The values of each output topic and key, in their order. */
    private final Map<String, List<String>> expected = new TreeMap<>();
    private final Map<String, List<String>> found = new TreeMap<>();
    private int orders;

    private Protocols(ExactlyOnce.Options options, PrintStream out) {
        this.options = options;
        this.out = out;
        application = options.text("application");
        admin = Admin.create(ExactlyOnce.base(options));
        producer = new KafkaProducer<>(ExactlyOnce.base(options), new StringSerializer(), new StringSerializer());
        Properties settings = ExactlyOnce.base(options);
        settings.put("isolation.level", "read_committed");
        settings.put("auto.offset.reset", "earliest");
        reader = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    static void run(ExactlyOnce.Options options, PrintStream out) throws Exception {
        new Protocols(options, out).play();
    }

    private void play() throws Exception {
        prepare();
        KafkaStreams first = instance("first", "streams");
        KafkaStreams second = instance("second", "streams");
        sayTasks("two instances", 2);
        round("two instances");
        sayInternalTopics();
        close(first);
        sayTasks("the standbys take over", 1);
        round("the standbys take over");
        close(second);

        awaitGroup("Empty");
        KafkaStreams classic = instance("first", "classic");
        round("the classic protocol");
        close(classic);

        awaitGroup("Empty");
        KafkaStreams migrated = instance("third", "streams");
        round("migrated, without local state");
        close(migrated);
        reader.poll(Duration.ofSeconds(1)).forEach(record -> {
            throw new IllegalStateException("a surplus result: " + record);
        });
        say("threads that failed", failedThreads);
    }

    private String topic(String name) {
        return application + "." + name;
    }

    private void say(String question, Object answer) {
        out.println(question + "\t" + answer);
        out.flush();
    }

    private void prepare() throws Exception {
        List<String> names = new ArrayList<>(List.of("lines", "orders", "payments"));
        names.addAll(OUTPUTS);
        admin.createTopics(names.stream().map(it -> new NewTopic(topic(it), PARTITIONS, (short) 1)).toList()).all().get();
        var standbys = new AlterConfigOp(new ConfigEntry("streams.num.standby.replicas", "1"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, application), List.of(standbys))).all().get();
        List<TopicPartition> partitions = new ArrayList<>();
        for (int partition = 0; partition < PARTITIONS; partition++) {
            for (String output : OUTPUTS) {
                partitions.add(new TopicPartition(topic(output), partition));
            }
        }
        reader.assign(partitions);
    }

    private Topology topology() {
        Serde<String> text = Serdes.String();
        StreamsBuilder builder = new StreamsBuilder();
        WordCount.count(builder, topic("lines"), topic("counts"));
        var ordered = builder.stream(topic("orders"), Consumed.with(text, text));
        ordered.join(builder.stream(topic("payments"), Consumed.with(text, text)), (order, payment) -> payment,
                        JoinWindows.ofTimeDifferenceAndGrace(JOIN_WINDOW, GRACE),
                        StreamJoined.with(text, text, text).withStoreName("paid"))
                .to(topic("paid"), Produced.with(text, text));
        ordered.groupByKey()
                .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofMillis(MINUTE_MS), GRACE))
                .count(Materialized.as("minutes"))
                .toStream()
                .map((key, count) -> KeyValue.pair(key.key() + "@" + (key.window().start() - start) / MINUTE_MS, count.toString()))
                .to(topic("minutes"), Produced.with(text, text));
        return builder.build();
    }

    private KafkaStreams instance(String name, String protocol) {
        Map<String, String> values = new HashMap<>(options.values());
        values.put("state", options.text("state") + "/" + name);
        values.put("protocol", protocol);
        KafkaStreams streams = new KafkaStreams(topology(), WordCount.settings(new ExactlyOnce.Options(values)));
        streams.setUncaughtExceptionHandler(failure -> {
            failure.printStackTrace();
            failedThreads.incrementAndGet();
            return StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        streams.start();
        return streams;
    }

    private static void close(KafkaStreams streams) {
        streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
    }

    /**
     * Sends more input, and waits for its results. Each of 25 customers orders every 25 seconds, and pays
     * 0 to 14 seconds later. A payment arrives one round after its order, so the join needs its state.
     */
    private void round(String step) throws Exception {
        for (int i = 0; i < ORDERS_PER_ROUND; i++, orders++) {
            String word = "word" + random.nextInt(20), other = "word" + random.nextInt(20);
            producer.send(new ProducerRecord<>(topic("lines"), "line" + orders, word + " " + other));
            expectCount("counts " + word);
            expectCount("counts " + other);
            String customer = "customer" + orders % 25;
            producer.send(new ProducerRecord<>(topic("orders"), null, start + orders * 1000L, customer, "order"));
            expectCount("minutes " + customer + "@" + orders / 60);
            int paid = orders - ORDERS_PER_ROUND, delay = random.nextInt(15);
            if (paid >= 0) {
                producer.send(new ProducerRecord<>(topic("payments"), null, start + (paid + delay) * 1000L, customer, "for " + paid));
                if (delay <= JOIN_WINDOW.toSeconds()) {
                    expected.computeIfAbsent("paid " + customer, key -> new ArrayList<>()).add("for " + paid);
                }
            }
        }
        producer.flush();
        await(step + ": the results", () -> {
            reader.poll(Duration.ofMillis(200)).forEach(record -> found.computeIfAbsent(
                    record.topic().substring(topic("").length()) + " " + record.key(), key -> new ArrayList<>()).add(record.value()));
            return count(found, "") >= count(expected, "");
        });
        if (!found.equals(expected)) {
            throw new IllegalStateException(step + ": expected " + expected + ", but found " + found);
        }
        say(step + ": results", OUTPUTS.stream().map(it -> count(found, it) + " " + it).toList() + ", hash " + found.hashCode());
        say(step + ": type of the group", group().split(" ")[0]);
    }

    private void expectCount(String key) {
        List<String> values = expected.computeIfAbsent(key, it -> new ArrayList<>());
        values.add(Integer.toString(values.size() + 1));
    }

    private static int count(Map<String, List<String>> results, String output) {
        return results.entrySet().stream().filter(it -> it.getKey().startsWith(output)).mapToInt(it -> it.getValue().size()).sum();
    }

    /** The group's type and state, as ListGroups has them. */
    private String group() throws Exception {
        return admin.listGroups().all().get().stream().filter(it -> it.groupId().equals(application))
                .map(it -> it.type().orElseThrow() + " " + it.groupState().orElseThrow()).findAny().orElse("none");
    }

    private void awaitGroup(String state) throws Exception {
        await("the state " + state, () -> group().endsWith(state));
    }

    /** Waits until the group is stable with this many members, and prints how many tasks they have. */
    private void sayTasks(String step, int members) throws Exception {
        await(step + ": a stable group", () -> group().endsWith("Stable")
                && admin.describeStreamsGroups(List.of(application)).all().get().get(application).members().size() == members);
        awaitGroup("Stable");
        var all = admin.describeStreamsGroups(List.of(application)).all().get().get(application).members();
        say(step + ": active tasks of each", all.stream().map(it -> size(it.assignment().activeTasks())).sorted().toList());
        say(step + ": standby tasks", all.stream().mapToInt(it -> size(it.assignment().standbyTasks())).sum());
    }

    private static int size(List<TaskIds> tasks) {
        return tasks.stream().mapToInt(it -> it.partitions().size()).sum();
    }

    private void sayInternalTopics() throws Exception {
        for (String name : admin.listTopics().names().get().stream().filter(it -> it.startsWith(application + "-")).sorted().toList()) {
            var resource = new ConfigResource(ConfigResource.Type.TOPIC, name);
            var settings = admin.describeConfigs(List.of(resource)).all().get().get(resource).entries().stream()
                    .filter(it -> it.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG).map(it -> it.name() + "=" + it.value());
            int partitions = admin.describeTopics(List.of(name)).allTopicNames().get().get(name).partitions().size();
            say("the topic " + name.substring(application.length() + 1), partitions + " partitions, " + settings.sorted().toList());
        }
    }

    private static void await(String what, Callable<Boolean> condition) throws Exception {
        for (long end = System.currentTimeMillis() + WAIT_MS; !condition.call(); Thread.sleep(200)) {
            if (System.currentTimeMillis() > end) {
                throw new IllegalStateException("timed out waiting for " + what);
            }
        }
    }
}
