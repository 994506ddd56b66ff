import java.util.*;
import java.util.concurrent.Future;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.FetchRequestData;
import org.apache.kafka.common.message.FetchRequestData.*;
import org.apache.kafka.common.requests.FetchRequest;

/** The episodes about consumers of a backlog that is larger than the broker's memory. */
final class Readers extends Stage {
    private static final int RECORD_BYTES = 50_000;
    private static final int PARTITIONS = size(12, 32);
    private static final int RECORDS_PER_PARTITION = (int) (settings.memoryMib() * 1.5e6 / RECORD_BYTES / PARTITIONS);
    private static final int CROWD = 20;
    /** The slow consumer fetches this much earlier than the others, so that it gets a whole response. */
    private static final int HEAD_START_MS = 1000;
    /** The time that an application spends on the records of one poll. Java does not read its socket meanwhile. */
    private static final int WORK_MS = 200;
    /** After a burst of requests, Ringlog's pool needs up to 10 seconds to take its memory back. */
    private static final int POOL_RECOVERY_MS = 11_000;
    private static List<TopicPartition> backlog;

    private static void fill() throws Exception {
        if (backlog != null) return;
        String topic = lastingTopic("backlog", PARTITIONS, "");
        byte[] value = new byte[RECORD_BYTES];
        try (var producer = Client.JAVA.producer()) {
            for (int number = 0; number < PARTITIONS * RECORDS_PER_PARTITION; number++) {
                producer.send(new ProducerRecord<>(topic, number % PARTITIONS, null, value));
            }
        }
        backlog = partitions(topic, PARTITIONS);
    }

    /** A consumer that allows 8 MiB for a partition must get large responses from the disk too. */
    static void coldFetches() throws Exception {
        fill();
        // A response has at most 1/16 of the pool, and the quick run's small broker needs most of its pool for 2 MiB.
        Thread.sleep(size(POOL_RECOVERY_MS, 0));
        List<Integer> sizes = new ArrayList<>();
        try (var consumer = Client.JAVA.with("max.partition.fetch.bytes=8388608 max.poll.records=1000").consumer()) {
            for (TopicPartition partition : backlog.subList(0, 5)) {
                consumer.assign(List.of(partition));
                until("a fetch has records", () -> {
                    int count = consumer.poll(POLL).count();
                    return count > 0 && sizes.add(count * RECORD_BYTES);
                });
            }
        }
        int median = sizes.stream().sorted().toList().get(sizes.size() / 2);
        Report.note("a fetch of 8 MiB gave %,d bytes", median);
        if (median < 2 << 20) Report.symptom("Java", "a fetch gives less than a quarter of what it allows", 1);
        Client greedy = Client.JAVA.variant("max.partition.fetch.bytes=52428800");
        inParallel(size(2, 8), number -> read(greedy, backlog, number, () -> true));
    }

    /** One consumer reads steadily at 300 KB/s, while others scan the backlog. */
    static void slowConsumer() throws Exception {
        fill();
        Link.isSlow = true;
        double end = now() + size(8, 20);
        // A response for 8 partitions is more than the kernel buffers. The link becomes fast before the fetch times out.
        Future<?> slow = start(() -> read(Client.JAVA.distant(), backlog.subList(0, 8), 0, () -> !Link.isSlow));
        Thread.sleep(HEAD_START_MS);
        Future<?> crowd = start(() -> inParallel(CROWD, number -> read(Client.JAVA.named("backlog reader"), backlog, number, () -> now() > end)));
        until("the time is over", () -> now() > end);
        Link.isSlow = false;
        slow.get();
        crowd.get();
    }

    /** Consumers hang with more responses than the kernel buffers. The broker may close them, but must serve the others. */
    static void stuckConsumers() throws Exception {
        fill();
        Report.allowWaits(2);
        List<Raw> stuck = new ArrayList<>();
        for (int number = 0; number < CROWD; number++) {
            long offset = startOf(number);
            var wanted = numbered(PARTITIONS, index -> new FetchPartition().setPartition(index).setFetchOffset(offset).setPartitionMaxBytes(1 << 20));
            var topics = List.of(new FetchTopic().setTopic(backlog.get(0).topic()).setPartitions(wanted));
            var fetch = new FetchRequestData().setMaxWaitMs(500).setMinBytes(1).setMaxBytes(50 << 20).setTopics(topics);
            stuck.add(new Raw("stuck", brokers().get(0)).send(Collections.nCopies(4, new FetchRequest(fetch, (short) 12))));
            // Each takes the memory that those before it have left.
            Thread.sleep(size(50, 150));
        }
        double end = now() + size(1, 12);
        read(Client.JAVA.named("backlog reader"), backlog, CROWD, () -> now() > end);
        for (Raw raw : stuck) raw.close();
    }

    /** The readers of a crowd are spread over the older half of the backlog. */
    private static long startOf(int number) {
        return (long) number * RECORDS_PER_PARTITION / 2 / CROWD;
    }

    /** Reads the partitions again and again, until it has got records and `isDone`. */
    private static void read(Client client, List<TopicPartition> partitions, int number, BooleanSupplier isDone) throws Exception {
        try (var consumer = client.consumer()) {
            consumer.assign(partitions);
            Map<TopicPartition, Long> next = each(partitions, startOf(number));
            next.forEach(consumer::seek);
            for (double progress = now(); now() - progress < WAIT_SECONDS; ) {
                var records = consumer.poll(POLL);
                if (records.isEmpty()) continue;
                Report.waited(client.name(), now() - progress);
                for (var record : records) {
                    TopicPartition partition = new TopicPartition(record.topic(), record.partition());
                    long following = (record.offset() + 1) % RECORDS_PER_PARTITION;
                    require(next.put(partition, following) == record.offset(), client.name() + " got a wrong offset");
                    if (following == 0) consumer.seek(partition, 0);
                }
                if (isDone.getAsBoolean()) return;
                Thread.sleep(WORK_MS);
                progress = now();
            }
            throw new IllegalStateException(client.name() + " gets no records");
        }
    }
}
