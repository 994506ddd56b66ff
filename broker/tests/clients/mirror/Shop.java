import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java clients of `cargo acceptance mirror`. The arguments are an action and an address. */
public final class Shop {
    private static String bootstrap;
    private static volatile boolean isStopping;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[1];
        switch (arguments[0]) {
            case "fill" -> fill();
            case "dump" -> dump(arguments[2], List.of(arguments[3].split(",")));
            case "write-plain" -> writePlain(arguments[2], Integer.parseInt(arguments[3]));
            case "produce" -> produce(arguments[2], Integer.parseInt(arguments[3]));
            case "consume" -> consume(arguments[2], arguments[3]);
            case "leave-open" -> leaveOpen(arguments[2]);
            case "warehouse" -> new Warehouse(bootstrap, arguments[2])
                .run(Integer.parseInt(arguments[3]), Integer.parseInt(arguments[4]));
            default -> throw new IllegalArgumentException(arguments[0]);
        }
    }

    private static Properties settings(String... pairs) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", bootstrap);
        for (String pair : pairs) {
            settings.put(pair.split("=")[0], pair.split("=")[1]);
        }
        return settings;
    }

    private static KafkaProducer<String, String> producer(String... pairs) {
        return new KafkaProducer<>(settings(pairs), new StringSerializer(), new StringSerializer());
    }

    private static KafkaConsumer<String, String> consumer(String... pairs) {
        StringDeserializer text = new StringDeserializer();
        return new KafkaConsumer<>(settings(pairs), text, text);
    }

    /** Writes all codecs to orders, transactions to ledger, and updates and tombstones to table. */
    private static void fill() throws Exception {
        Random random = new Random(1);
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            try (var producer = producer("compression.type=" + codec)) {
                for (int number = 0; number < 1000; number++) {
                    long time = System.currentTimeMillis() - random.nextInt(1_000_000);
                    String key = number % 7 == 0 ? null : "key-" + number % 50;
                    var record = new ProducerRecord<>("orders", null, time, key, codec + number);
                    record.headers().add("codec", codec.getBytes(StandardCharsets.UTF_8));
                    producer.send(record);
                }
            }
        }
        try (var one = producer("transactional.id=one"); var two = producer("transactional.id=two")) {
            one.initTransactions();
            two.initTransactions();
            for (int round = 0; round < 10; round++) {
                // The two transactions overlap in every partition.
                for (var producer : List.of(one, two)) {
                    producer.beginTransaction();
                    for (int number = 0; number < 20; number++) {
                        producer.send(new ProducerRecord<>("ledger", "k" + number, "r" + round));
                    }
                    producer.flush();
                }
                (round % 2 == 0 ? one : two).abortTransaction();
                (round % 2 == 0 ? two : one).commitTransaction();
            }
        }
        try (var producer = producer("batch.size=2000")) {
            for (int number = 0; number < 30_000; number++) {
                String value = random.nextInt(10) == 0 ? null : "x".repeat(100) + number;
                producer.send(new ProducerRecord<>("table", "k" + random.nextInt(500), value));
            }
        }
    }

    /** Writes without idempotence, which the old message formats lack. */
    private static void writePlain(String topic, int count) throws Exception {
        try (var producer = producer("enable.idempotence=false")) {
            for (int number = 0; number < count; number++) {
                producer.send(new ProducerRecord<>(topic, "k" + number % 10, "v" + number)).get();
            }
        }
    }

    /** Prints all records of the topics, in an order that does not depend on the fetches. */
    private static void dump(String isolation, List<String> topics) {
        try (var consumer = consumer("isolation.level=" + isolation, "auto.offset.reset=none")) {
            List<TopicPartition> partitions = new ArrayList<>();
            for (String topic : topics) {
                for (var partition : consumer.partitionsFor(topic)) {
                    partitions.add(new TopicPartition(topic, partition.partition()));
                }
            }
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            List<String> lines = new ArrayList<>();
            while (partitions.stream().anyMatch(p -> consumer.position(p) < ends.get(p))) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    lines.add(describe(record));
                }
            }
            Collections.sort(lines);
            System.out.println(String.join("\n", lines));
        }
    }

    private static String describe(ConsumerRecord<String, String> record) {
        String line = String.format("%s %d %09d %d %s %s %s %s", record.topic(), record.partition(),
            record.offset(), record.timestamp(), record.timestampType(), record.leaderEpoch(),
            record.key(), record.value());
        for (Header header : record.headers()) {
            line += " " + header.key() + "=" + new String(header.value(), StandardCharsets.UTF_8);
        }
        return line;
    }

    /** Lets the main thread finish its work after SIGTERM. */
    private static void stopGently() {
        Thread main = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            isStopping = true;
            try {
                main.join(30_000);
            } catch (InterruptedException ignored) {
                // The process ends anyway.
            }
        }));
    }

    /** Writes numbers in transactions until SIGTERM, and prints those that are committed. */
    private static void produce(String topic, int first) throws Exception {
        stopGently();
        try (var producer = producer("transactional.id=shop")) {
            producer.initTransactions();
            for (int number = first; !isStopping; number++) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(topic, "k" + number, "" + number)).get();
                if (number % 5 == 0) {
                    producer.abortTransaction();
                } else {
                    producer.commitTransaction();
                    System.out.println(number);
                }
            }
        }
    }

    /** Prints what a member of the group reads, until SIGTERM. It commits when it leaves. */
    private static void consume(String topic, String group) {
        stopGently();
        String[] settings =
            {"group.id=" + group, "isolation.level=read_committed", "auto.offset.reset=earliest"};
        try (var consumer = consumer(settings)) {
            consumer.subscribe(List.of(topic));
            while (!isStopping) {
                consumer.poll(Duration.ofMillis(100)).forEach(r -> System.out.println(r.value()));
            }
        }
    }

    /** Writes a record in a transaction, and dies before its end. */
    private static void leaveOpen(String topic) throws Exception {
        var producer = producer("transactional.id=" + topic, "transaction.timeout.ms=900000");
        producer.initTransactions();
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, "k", "undecided")).get();
        Runtime.getRuntime().halt(0);
    }
}
