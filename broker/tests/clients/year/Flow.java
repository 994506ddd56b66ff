import java.io.*;
import java.nio.ByteBuffer;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;

/**
 * The producers and the consumer of one topic. Each record begins with the number of its writer and its own number. So
 * the consumer can tell which records are lost, duplicated, or reordered within their partition.
 */
final class Flow extends Stage {
    /** Records are cut from this text, which compresses to a half. */
    private static final byte[] FILLER = new byte[1 << 20];

    static {
        Random random = new Random(1);
        for (int at = 0; at < FILLER.length; at++) FILLER[at] = (byte) ('a' + random.nextInt(16));
    }

    /** The lock of the flow guards these fields. */
    private static final class Writer {
        String name;
        double progress;
        final BitSet acknowledged = new BitSet();
        final BitSet read = new BitSet();
        final Map<Integer, Integer> lastOfPartition = new HashMap<>();

        void report(String fate, int count) {
            Report.symptom("record", "records of " + name + " " + fate, count);
        }
    }

    final String topic;
    private final List<Writer> writers = new CopyOnWriteArrayList<>();
    private final List<Future<?>> writing = new CopyOnWriteArrayList<>();
    /** Producers stay open until their records are read, because closing one with acks=0 may drop records. */
    private final List<AutoCloseable> open = new CopyOnWriteArrayList<>();
    private final Semaphore started = new Semaphore(0);
    private final CountDownLatch stopWriting = new CountDownLatch(1);
    private final CountDownLatch stopReading = new CountDownLatch(1);
    private final Map<Integer, Long> nextOffsets = new HashMap<>();
    private Future<?> reading;
    private volatile double lastRead;
    private volatile boolean wantsCommit;

    Flow(String topic) {
        this.topic = topic;
    }

    Flow write(List<Client> clients, Load load) {
        clients.forEach(client -> write(client, load));
        return this;
    }

    /** Starts a producer. A transactional one writes its load in one transaction. */
    synchronized Flow write(Client client, Load load) {
        int number = writers.size();
        writers.add(new Writer());
        writers.get(number).name = client.name();
        writing.add(start(client.isJava() ? () -> writeJava(client, load, number) : () -> writeRdkafka(client, load, number)));
        return this;
    }

    private void writeJava(Client client, Load load, int number) throws Exception {
        var producer = client.producer();
        open.add(producer);
        boolean isTransactional = client.settings().contains("transactional.id");
        if (isTransactional) {
            timed(client.name(), producer::initTransactions);
            producer.beginTransaction();
        }
        started.release();
        double began = now();
        for (int next = 0; next < load.count() && stopWriting.getCount() > 0; next++) {
            while (load.perSecond() > 0 && next > (now() - began) * load.perSecond()) Thread.sleep(Math.max(2, 1000 / load.perSecond()));
            int sequence = next;
            ByteBuffer value = ByteBuffer.allocate(load.bytes()).putInt(number).putInt(sequence);
            int at = ThreadLocalRandom.current().nextInt(FILLER.length / 2);
            while (value.hasRemaining()) value.put(FILLER, at, Math.min(value.remaining(), FILLER.length - at));
            long timestamp = System.currentTimeMillis() - load.spanMs() * (load.count() - next) / load.count();
            double sent = now();
            producer.send(new ProducerRecord<>(topic, null, timestamp, null, value.array()),
                    (metadata, error) -> delivered(writers.get(number), sequence, sent, error));
        }
        producer.flush();
        if (isTransactional) timed(client.name(), producer::commitTransaction);
    }

    private synchronized void delivered(Writer writer, int sequence, double sent, Exception error) {
        Report.waited(writer.name, now() - Math.max(sent, writer.progress));
        writer.progress = now();
        if (error == null) writer.acknowledged.set(sequence);
        else Report.symptom(writer.name, "delivery failed: " + error.getClass().getSimpleName(), 1);
    }

    private void writeRdkafka(Client client, Load load, int number) throws Exception {
        BitSet failed = new BitSet();
        var job = Map.of("settings", client.properties(), "topic", topic, "load", load, "writer", number);
        int sent = runPython(client, job, stopWriting, numbers -> failed.set(numbers[0]));
        synchronized (this) {
            writers.get(number).acknowledged.set(0, sent);
            writers.get(number).acknowledged.andNot(failed);
        }
    }

    /** Gives `onRecord` the numbers of each record that has failed or was read. Returns how many were sent. */
    private int runPython(Client client, Object job, CountDownLatch stop, Consumer<int[]> onRecord) throws Exception {
        List<String> command = new ArrayList<>(python);
        command.add(JSON.writeValueAsString(job));
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        open.add(process::destroy);
        start(() -> {
            stop.await();
            new PrintStream(process.getOutputStream(), true).println();
        });
        String lastWords = "";
        for (String line; (line = process.inputReader().readLine()) != null; ) {
            String[] words = line.split(" ", 2);
            switch (words[0]) {
                case "started" -> started.release();
                case "symptom" -> Report.symptom(client.name(), words[1], 1);
                case "waited" -> Report.waited(client.name(), Double.parseDouble(words[1]));
                case "failed", "read" -> onRecord.accept(Arrays.stream(words[1].split(" ")).mapToInt(Integer::parseInt).toArray());
                case "done" -> {
                    return Integer.parseInt(words[1]);
                }
                default -> lastWords = line;
            }
        }
        throw new IOException(client.name() + " has ended: " + lastWords);
    }

    /** Starts the consumer, in a new group unless it names one. */
    Flow follow(Client kind) {
        Client client = kind.settings().contains("group.id") ? kind : kind.with("group.id=" + unique("reader")).named(kind.name() + " consumer");
        lastRead = now();
        var job = Map.of("settings", client.fromStart().properties(), "topic", topic);
        reading = start(client.isJava() ? () -> readJava(client) : () -> runPython(client, job, stopReading, it -> read(client, it[0], it[1], it[2], it[3])));
        return this;
    }

    private void readJava(Client client) {
        // Closing a consumer waits for its last fetch.
        try (var consumer = client.with("fetch.max.wait.ms=" + size(100, 500)).consumer()) {
            consumer.subscribe(List.of(topic));
            while (stopReading.getCount() > 0) {
                for (var record : consumer.poll(POLL)) {
                    ByteBuffer value = ByteBuffer.wrap(record.value());
                    read(client, record.partition(), record.offset(), value.getInt(), value.getInt());
                }
                if (wantsCommit) {
                    consumer.commitSync();
                    wantsCommit = false;
                }
            }
        }
    }

    private synchronized void read(Client client, int partition, long offset, int number, int sequence) {
        Report.waited(client.name(), now() - lastRead);
        lastRead = now();
        if (offset < nextOffsets.getOrDefault(partition, 0L)) {
            Report.symptom(client.name(), Report.REDELIVERED, 1);
            return;
        }
        nextOffsets.put(partition, offset + 1);
        Writer writer = writers.get(number);
        if (writer.read.get(sequence)) writer.report("duplicated", 1);
        else if (writer.lastOfPartition.merge(partition, sequence, Math::max) > sequence) writer.report("reordered", 1);
        writer.read.set(sequence);
    }

    /** Waits until all producers are writing. */
    Flow awaitStart() throws Exception {
        until("the producers have started", () -> started.availablePermits() == writers.size());
        return this;
    }

    Flow awaitWriters() throws Exception {
        for (Future<?> writer : writing) writer.get();
        return this;
    }

    Flow stop() {
        stopWriting.countDown();
        return this;
    }

    /** Waits until a running flow has delivered a new record and all before it, and its Java consumer has committed. */
    void catchUp() throws Exception {
        double began = now();
        until("a new record is read", () -> isReading() && lastRead > began);
        awaitRecords();
        wantsCommit = true;
        until("the offsets are committed", () -> isReading() && !wantsCommit);
    }

    /** Waits for the producers, reads everything with this consumer, and closes all. */
    void check(Client consumer) throws Exception {
        awaitWriters().follow(consumer).finish();
    }

    /** Waits for the producers and for the running consumer, and closes all. */
    void finish() throws Exception {
        awaitWriters().awaitRecords();
        stopReading.countDown();
        reading.get();
        close();
    }

    void close() throws Exception {
        stop();
        for (AutoCloseable client : open) client.close();
    }

    /** The records that are acknowledged by now are lost if none of them arrives for a long time. */
    private void awaitRecords() throws Exception {
        Map<Writer, BitSet> missing = new HashMap<>();
        synchronized (this) {
            writers.forEach(writer -> missing.put(writer, (BitSet) writer.acknowledged.clone()));
        }
        for (double progress = now(); isReading() && now() - progress < WAIT_SECONDS; Thread.sleep(20)) {
            synchronized (this) {
                if (writers.stream().anyMatch(writer -> missing.get(writer).intersects(writer.read))) progress = now();
                missing.forEach((writer, records) -> records.andNot(writer.read));
            }
            if (missing.values().stream().allMatch(BitSet::isEmpty)) return;
        }
        synchronized (this) {
            missing.forEach((writer, records) -> {
                writer.report("lost or unreadable", records.cardinality());
                writer.acknowledged.andNot(records);
            });
        }
    }

    /** Throws the error of a consumer that has failed. */
    private boolean isReading() throws Exception {
        if (reading.isDone()) reading.get();
        return !reading.isDone();
    }
}
