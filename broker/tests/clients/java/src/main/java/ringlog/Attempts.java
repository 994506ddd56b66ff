package ringlog;

import java.io.IOException;
import java.io.StringReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes and reads with TLS and SASL. broker/tests/clients/README.md describes the file and the output. */
final class Attempts {
    private static final Duration TIME_MAX = Duration.ofSeconds(30);

    static void play(String file) throws IOException {
        for (String line : Files.readAllLines(Path.of(file))) {
            String[] words = line.split("\t");
            Properties settings = new Properties();
            settings.load(new StringReader(Files.readString(Path.of(words[3]))));
            System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls",
                    settings.getProperty("sasl.oauthbearer.token.endpoint.url", ""));
            String outcome;
            try {
                outcome = words[0].equals("produce")
                        ? produce(words[1], settings) : consume(words[1], words[2], settings);
            } catch (Exception failure) {
                failure.printStackTrace();
                outcome = Broker.cause(failure).getClass().getSimpleName();
            }
            System.out.println("outcome: " + outcome);
        }
    }

    private static String produce(String topic, Properties settings) throws Exception {
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, topic)).get();
            return "written";
        }
    }

    private static String consume(String topic, String group, Properties settings) {
        settings.put("group.id", group);
        settings.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            var records = consumer.poll(TIME_MAX);
            return records.isEmpty() ? "timed out" : "read " + records.iterator().next().value();
        }
    }

    private Attempts() {}
}
