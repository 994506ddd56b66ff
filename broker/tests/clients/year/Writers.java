import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.producer.ProducerRecord;

/** The episodes about producers. */
final class Writers extends Stage {
    /** Each kind of producer fills the smallest segments that Kafka allows, at full speed. */
    static void backfill() throws Exception {
        for (Client client : settings.isQuick() ? List.of(Client.RDKAFKA) : Client.PRODUCERS) {
            int count = client.isJava() ? volume(0, 5000) : 10_000;
            new Flow(topic("backfill", 1, "segment.bytes=1048576")).write(client, Load.of(count, 10_000)).check(Client.JAVA);
        }
    }

    /** Ten years of timestamps start a new segment with almost every batch. */
    static void history() throws Exception {
        Load load = new Load(size(1500, 6000 / brokers().size()), 1000, 0, Duration.ofDays(3650).toMillis());
        inParallel(Client.PRODUCERS.size(), number -> {
            // This is Java's default. With its own, librdkafka needs 60 times the data for as many segments.
            Client client = Client.PRODUCERS.get(number).with("batch.size=16384");
            new Flow(topic("history", 1, "retention.ms=-1")).write(client, load).check(Client.JAVA);
        });
    }

    /** Producers write to a topic as soon as it is created, or create it by writing. */
    static void newTopics() throws Exception {
        // Apache Kafka too names a leader before it has opened the log, and so reorders records without idempotence.
        Report.expect(NEW_LEADER + "|" + NEW_PARTITION + "|records of librdkafka reordered");
        // If Kafka refuses Java's first batch and accepts the second, it refuses the first until the producer gives up.
        List<Client> clients = List.of(Client.JAVA.with("max.in.flight.requests.per.connection=1"), Client.RDKAFKA);
        for (int number = 0; number < size(2, 4); number++) {
            String topic = passing("new");
            if (number % 2 == 0) setup.createTopics(List.of(newTopic(topic, volume(50, 100)))).all().get();
            new Flow(topic).write(clients, Load.of(1000, 1000)).check(Client.JAVA);
        }
    }

    /** Records of 8 bytes, in batches and with a request for each. */
    static void tiny() throws Exception {
        List<Client> unbatched = List.of(Client.JAVA.variant("batch.size=0"), Client.RDKAFKA.variant("batch.num.messages=1"));
        new Flow(topic("tiny", 12, "")).write(Client.PRODUCERS, Load.of(volume(10_000, 200_000), 8))
                .write(unbatched, Load.of(volume(1500, 20_000), 8)).check(Client.JAVA);
    }

    /** The topic's codec differs from the producers', so they write faster than the broker compresses. */
    static void recompression() throws Exception {
        for (String codec : List.of("gzip", "zstd compression.zstd.level=10")) {
            new Flow(topic("recompressed", 1, "compression.type=" + codec))
                    .write(Client.PRODUCERS, Load.of(size(10, 500), 10_000))
                    .write(Collections.nCopies(size(1, 10), Client.RDKAFKA), Load.of(size(100, 600), 10_000)).check(Client.RDKAFKA);
        }
    }

    /** Distant producers take seconds to send each large request. Near ones must not wait for them. */
    static void distant() throws Exception {
        Link.isSlow = true;
        Flow near = new Flow(topic("near", 4, "")).write(Client.DEFAULTS, Load.endless(4, 500_000));
        Flow far = new Flow(topic("far", 4, ""));
        far.write(Client.PRODUCERS.stream().map(Client::distant).toList(), Load.of(size(100, 1000), 1000));
        far.write(Collections.nCopies(size(30, 200), Client.JAVA.distant()), Load.of(size(1, 2), size(450_000, 900_000))).awaitWriters();
        near.stop().check(Client.RDKAFKA);
        far.check(Client.JAVA);
    }

    /** A fleet connects, and each of its members sends a large request at the same moment. */
    static void burst() throws Exception {
        Report.allowWaits(10);
        Flow flow = new Flow(topic("beside", 4, "")).write(Client.PRODUCERS, Load.endless(100, 1000)).awaitStart();
        String topic = topic("burst", 4, "");
        int count = volume(300, 3000);
        CyclicBarrier connected = new CyclicBarrier(count);
        inParallel(count, number -> {
            try (Raw raw = new Raw("fleet", brokers().get(0))) {
                connected.await(WAIT_SECONDS, TimeUnit.SECONDS);
                raw.send(Raw.produce(topic, 4, -1, 40_000)).receive();
            }
        });
        flow.stop().check(Client.JAVA);
    }

    /** The tasks of a stream processor begin their transactions together after each checkpoint. */
    static void transactions() throws Exception {
        Flow flow = new Flow(topic("transactions", 12, ""));
        for (int task = 0; task < size(2, 8); task++) {
            flow.write(Client.RDKAFKA.transactional("sink-" + task), Load.of(volume(300, 2000), 10_000));
            flow.write(Client.JAVA.transactional("source-" + task), Load.of(volume(60, 300), 10_000));
        }
        String topic = topic("checkpoints", 1, "");
        int tasks = size(45, 120);
        CyclicBarrier checkpoint = new CyclicBarrier(tasks);
        inParallel(tasks, task -> {
            try (var producer = Client.JAVA.transactional("task-" + task).named("task").producer()) {
                producer.initTransactions();
                producer.partitionsFor(topic);
                for (int round = 0; round < size(1, 3); round++) {
                    checkpoint.await(WAIT_SECONDS, TimeUnit.SECONDS);
                    producer.beginTransaction();
                    timed("task", () -> producer.send(new ProducerRecord<>(topic, new byte[900_000])).get());
                    timed("task", task % 5 == 0 ? producer::abortTransaction : producer::commitTransaction);
                }
            }
        });
        flow.check(Client.JAVA);
    }

    /** Four permitted messages of 45 MB arrive at once. They must be readable after a restart with more shards. */
    static void huge() throws Exception {
        Client java = Client.JAVA.with("max.request.size=50000000 buffer.memory=50000000");
        Client rdkafka = Client.RDKAFKA.with("message.max.bytes=50000000");
        List<Flow> flows = new ArrayList<>();
        for (Client client : settings.isQuick() ? List.of(java) : List.of(java, rdkafka)) {
            Flow flow = new Flow(topic("huge", 4, "max.message.bytes=50000000"));
            flows.add(flow.write(Collections.nCopies(4, client), Load.of(1, 45_000_000)).awaitWriters());
        }
        restart(2 * settings.shards());
        inParallel(flows.size(), number -> flows.get(number).check(Client.DEFAULTS.get(number)));
    }
}
