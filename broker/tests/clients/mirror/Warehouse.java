import java.io.FileReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/**
 * The applications of an installation: a producer of Avro, Kafka Streams, and a share group. They
 * know of their cluster only its address. Each run leaves work for the next one.
 */
final class Warehouse {
    /** The sales that a run writes before Kafka Streams counts, and again afterwards. */
    private static final int SALES = 200;
    private static final int SCHEMA_ID = 7;
    private static final Duration POLL = Duration.ofMillis(200);

    private final Properties login = new Properties();

    Warehouse(String bootstrap, String file) throws Exception {
        try (var reader = new FileReader(file)) {
            login.load(reader);
        }
        login.put("bootstrap.servers", bootstrap);
    }

    /** Runs for the time with this number. Prints the counts, and works up to the job `lastJob`. */
    void run(int number, int lastJob) throws Exception {
        int first = 2 * SALES * number;
        sell(first);
        count(first + SALES);
        sell(first + SALES);
        work(lastJob);
    }

    private Properties settings(Map<String, String> more) {
        Properties settings = new Properties();
        settings.putAll(login);
        settings.putAll(more);
        return settings;
    }

    private void sell(int first) throws Exception {
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(login, text, new ByteArraySerializer())) {
            for (int sale = first; sale < first + SALES; sale++) {
                // This is the record {"cents": 21}, behind its schema's id.
                byte[] avro = ByteBuffer.allocate(6).put((byte) 0).putInt(SCHEMA_ID).put((byte) 42).array();
                producer.send(new ProducerRecord<>("shop-sales", "" + sale, avro));
                producer.send(new ProducerRecord<>("shop-jobs", "" + sale, new byte[0])).get();
            }
        }
    }

    /** Counts the sales by their last digit, until the counts add up to `total`. */
    private void count(int total) {
        var builder = new StreamsBuilder();
        builder.stream("shop-sales", Consumed.with(Serdes.String(), Serdes.ByteArray()))
            .groupBy((key, value) -> key.substring(key.length() - 1),
                Grouped.with(Serdes.String(), Serdes.ByteArray()))
            .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")))
            .toStream()
            .to("shop-totals", Produced.with(Serdes.String(), Serdes.Long()));
        var ofStreams = settings(Map.of("application.id", "shop-counter",
            "processing.guarantee", "exactly_once_v2", "main.consumer.session.timeout.ms", "6000"));
        var ofReader = settings(Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest"));
        Map<String, Long> counts = new TreeMap<>();
        try (var streams = new KafkaStreams(builder.build(), ofStreams);
            var reader = new KafkaConsumer<>(ofReader, new StringDeserializer(), new LongDeserializer())) {
            streams.start();
            reader.assign(List.of(new TopicPartition("shop-totals", 0)));
            while (counts.values().stream().mapToLong(Long::longValue).sum() < total) {
                reader.poll(POLL).forEach(record -> counts.put(record.key(), record.value()));
            }
        }
        System.out.println("counts " + counts.values());
    }

    private void work(int lastJob) {
        var text = new StringDeserializer();
        var ofWorker = settings(Map.of("group.id", "shop-workers", "max.poll.records", "10"));
        try (var worker = new KafkaShareConsumer<>(ofWorker, text, text)) {
            worker.subscribe(List.of("shop-jobs"));
            for (int job = -1; job < lastJob; worker.commitSync()) {
                for (var record : worker.poll(POLL)) {
                    job = Math.max(job, Integer.parseInt(record.key()));
                    System.out.println("job " + record.key());
                }
            }
        }
    }
}
