package ringlog;

import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.StringJoiner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * An idempotent producer writes 0, 1, 2, ... to each partition of --topic until the file --until
 * exists. One consumer group for each of --protocols reads them and commits, until the process is
 * killed. The output is the history that broker/tests/acceptance/src/cluster/history.rs checks.
 */
final class Sequences {
    private static final long SEND_INTERVAL_MS = 100;
    private static final long COMMIT_INTERVAL_MS = 500;

    private final ExactlyOnce.Options options;
    private final PrintStream out;

    private Sequences(ExactlyOnce.Options options, PrintStream out) {
        this.options = options;
        this.out = out;
    }

    static void run(ExactlyOnce.Options options, PrintStream out) throws InterruptedException {
        Sequences sequences = new Sequences(options, out);
        for (String protocol : options.text("protocols").split(",")) {
            new Thread(() -> sequences.consume(protocol)).start();
        }
        sequences.produce();
        Thread.sleep(Long.MAX_VALUE);
    }

    private synchronized void event(Object... fields) {
        StringJoiner line = new StringJoiner("\t");
        for (Object field : fields) {
            line.add(field.toString().replaceAll("\\s", " "));
        }
        out.println(line);
        out.flush();
    }

    /** Short timeouts, so that a stall measures the cluster and not the client. */
    private Properties settings() {
        Properties settings = ExactlyOnce.base(options);
        settings.put("request.timeout.ms", "2000");
        settings.put("retry.backoff.max.ms", "200");
        settings.put("socket.connection.setup.timeout.ms", "1000");
        settings.put("socket.connection.setup.timeout.max.ms", "1000");
        return settings;
    }

    private void produce() throws InterruptedException {
        String topic = options.text("topic");
        StringSerializer text = new StringSerializer();
        long sent = 0;
        try (var producer = new KafkaProducer<>(settings(), text, text)) {
            int partitions = producer.partitionsFor(topic).size();
            for (long next = 0; !Files.exists(Path.of(options.text("until"))); next++) {
                String value = Long.toString(next);
                for (int partition = 0; partition < partitions; partition++, sent++) {
                    producer.send(new ProducerRecord<>(topic, partition, "", value), (at, error) -> {
                        if (error == null) {
                            event("ack", System.currentTimeMillis(), at.partition(), at.offset(), value);
                        } else {
                            event("error", "producer: " + error);
                        }
                    });
                }
                Thread.sleep(SEND_INTERVAL_MS);
            }
        }
        event("sent", sent);
    }

    private void consume(String protocol) {
        Properties settings = settings();
        settings.put("request.timeout.ms", "6000");
        settings.put("group.id", "sequences-" + protocol);
        settings.put("group.protocol", protocol);
        settings.put("enable.auto.commit", "false");
        settings.put("auto.offset.reset", "earliest");
        StringDeserializer text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, text, text)) {
            consumer.subscribe(List.of(options.text("topic")));
            Map<TopicPartition, OffsetAndMetadata> committed = new HashMap<>();
            while (true) {
                try {
                    readAndCommit(consumer, protocol, committed);
                } catch (KafkaException error) {
                    event("error", protocol + " group: " + error);
                }
            }
        }
    }

    /** Before it commits, it checks that the coordinator still has the previous commit. */
    private void readAndCommit(
            KafkaConsumer<String, String> consumer, String protocol,
            Map<TopicPartition, OffsetAndMetadata> committed) {
        Map<TopicPartition, OffsetAndMetadata> positions = new HashMap<>();
        long deadline = System.currentTimeMillis() + COMMIT_INTERVAL_MS;
        while (System.currentTimeMillis() < deadline) {
            var records = consumer.poll(Duration.ofMillis(COMMIT_INTERVAL_MS));
            records.forEach(it -> event("read", protocol, it.partition(), it.offset(), it.value()));
            positions.putAll(records.nextOffsets());
        }
        var stored = consumer.committed(committed.keySet());
        committed.forEach((partition, expected) -> {
            OffsetAndMetadata found = stored.get(partition);
            if (found == null || found.offset() < expected.offset()) {
                event("lost-commit", protocol + " " + partition + ": " + expected + ", then " + found);
            }
        });
        if (!positions.isEmpty()) {
            consumer.commitSync(positions);
            committed.putAll(positions);
            event("commit", protocol);
        }
    }
}
