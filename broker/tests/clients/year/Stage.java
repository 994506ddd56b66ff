import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.*;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.requests.MetadataRequest;

/** The cluster, and the helpers that all episodes inherit. */
class Stage {
    record Settings(String bootstrap, int distantPort, int relayPort, int memoryMib, int shards, boolean isQuick,
            boolean isKafka, int episodeSeconds) {}

    interface Step {
        void run() throws Exception;
    }

    interface NumberedStep {
        void run(int number) throws Exception;
    }

    /** A client that makes no progress for this long gives up. */
    static final int WAIT_SECONDS = 60;
    static final Duration POLL = Duration.ofMillis(50);
    /** What Java and librdkafka report when a partition has a new leader. A batch behind a refused one is out of order. */
    static final String NEW_LEADER = ".* (NOT_LEADER_OR_FOLLOWER|LEADER_NOT_AVAILABLE|(FENCED|UNKNOWN)_LEADER_EPOCH|OFFSET_NOT_AVAILABLE)"
            + "|Produce OUT_OF_ORDER_SEQUENCE_NUMBER|Broker: (Not leader|Leader|.* out of order).*";
    /** What they report when a broker has not heard of a partition yet. */
    static final String NEW_PARTITION = ".* UNKNOWN_TOPIC_.*|Broker: Unknown topic.*";
    static final ObjectMapper JSON = new ObjectMapper();
    static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));
    static final PrintStream OUTPUT = System.out;
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();
    private static final AtomicLong NAMES = new AtomicLong(System.currentTimeMillis());
    private static final List<String> PASSING_TOPICS = new CopyOnWriteArrayList<>();

    static Settings settings;
    static List<String> python;
    static Admin setup;

    /** The addresses of the brokers, whose ids begin at 1. */
    static List<String> brokers() {
        return List.of(settings.bootstrap().split(","));
    }

    static int size(int quick, int full) {
        return settings.isQuick() ? quick : full;
    }

    /** A size that is divided by the number of nodes, because all replicas share one machine. */
    static int volume(int quick, int full) {
        return size(quick, full) / brokers().size();
    }

    static String unique(String name) {
        return name + "-" + NAMES.incrementAndGet();
    }

    static Admin admin(String name) {
        return Admin.create(Client.JAVA.named(name).properties());
    }

    /** Returns a new name for a topic, which is deleted after the episode. */
    static String passing(String name) {
        String topic = unique(name);
        PASSING_TOPICS.add(topic);
        return topic;
    }

    /** Creates a topic for this episode, and waits until it is served. */
    static String topic(String name, int partitions, String configs) throws Exception {
        String topic = lastingTopic(name, partitions, configs);
        PASSING_TOPICS.add(topic);
        return topic;
    }

    static String lastingTopic(String name, int partitions, String configs) throws Exception {
        String topic = unique(name);
        setup.createTopics(List.of(newTopic(topic, partitions).configs(pairs(configs)))).all().get();
        awaitServed(topic, partitions);
        return topic;
    }

    /** Broker 1 leads all partitions, so that a load reaches its limits on three nodes as it does on one. */
    static NewTopic newTopic(String topic, int partitions) {
        return new NewTopic(topic, each(numbered(partitions, it -> it), numbered(brokers().size(), it -> it + 1)));
    }

    static void awaitServed(String topic, int partitions) throws Exception {
        for (String broker : brokers()) {
            try (Raw raw = new Raw(Report.SETUP, broker)) {
                until(topic + " is known", () -> raw.send(new MetadataRequest.Builder(List.of(topic), false).build((short) 12)).succeeds());
            }
        }
        until(topic + " is served", () -> succeeds(setup.listOffsets(each(partitions(topic, partitions), OffsetSpec.latest())).all()));
    }

    static void cleanUp() throws Exception {
        setup.deleteTopics(PASSING_TOPICS).all().get();
        PASSING_TOPICS.clear();
    }

    /** Has all nodes restarted in turn, Ringlog with this many shards. */
    static void restart(int shards) throws IOException {
        Report.expect(NEW_LEADER + "|" + Report.CLOSED + "|" + Report.REDELIVERED + "|.*(COORDINATOR|FETCH_SESSION).*");
        double began = now();
        OUTPUT.println("restart " + shards);
        INPUT.readLine();
        Report.note("restarted in %.1f s", now() - began);
        Report.allowWaits(brokers().size() == 1 ? 30 : 15);
    }

    static List<TopicPartition> partitions(String topic, int count) {
        return numbered(count, index -> new TopicPartition(topic, index));
    }

    static <T> List<T> numbered(int count, IntFunction<T> make) {
        return IntStream.range(0, count).mapToObj(make).toList();
    }

    static <K, V> Map<K, V> each(Collection<K> keys, V value) {
        return keys.stream().collect(Collectors.toMap(key -> key, key -> value));
    }

    /** Parses words of the form `key=value`. */
    static Map<String, String> pairs(String words) {
        Map<String, String> pairs = new HashMap<>();
        for (String word : words.split(" ")) if (!word.isEmpty()) pairs.put(word.split("=")[0], word.split("=")[1]);
        return pairs;
    }

    /** A steady clock, in seconds. */
    static double now() {
        return System.nanoTime() / 1e9;
    }

    static Future<?> start(Step step) {
        return THREADS.submit(() -> {
            step.run();
            return null;
        });
    }

    static void inParallel(int count, NumberedStep step) throws Exception {
        for (Future<?> running : numbered(count, number -> start(() -> step.run(number)))) running.get();
    }

    /** Runs a step. If it fails, the episode has failed, but goes on. */
    static void attempt(String what, Step step) {
        try {
            step.run();
        } catch (Exception failure) {
            Report.fail(what, failure);
        }
    }

    /** Runs a step, and reports its duration as a wait of this client. */
    static void timed(String client, Step step) throws Exception {
        double began = now();
        step.run();
        Report.waited(client, now() - began);
    }

    static void until(String what, Callable<Boolean> condition) throws Exception {
        for (double began = now(); !condition.call(); Thread.sleep(20)) {
            require(now() - began < WAIT_SECONDS, "timed out waiting until " + what);
        }
    }

    static boolean succeeds(KafkaFuture<?> call) {
        return call.toCompletionStage().handle((value, error) -> error == null).toCompletableFuture().join();
    }

    static void require(boolean condition, String otherwise) {
        if (!condition) throw new IllegalStateException(otherwise);
    }
}
