import java.util.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.serialization.*;

/** A kind of client: its name in reports, its library, and the settings that differ from the library's defaults. */
record Client(String name, boolean isJava, String settings) {
    static final Client JAVA = new Client("Java", true, "");
    static final Client RDKAFKA = new Client("librdkafka", false, "");
    static final List<Client> DEFAULTS = List.of(JAVA, RDKAFKA);
    /** The producers that keep their promises when a leader changes. */
    static final List<Client> IDEMPOTENT = List.of(JAVA, RDKAFKA.variant("enable.idempotence=true"));
    static final List<Client> PRODUCERS = List.of(JAVA, RDKAFKA, JAVA.variant("enable.idempotence=false"),
            JAVA.variant("retries=0"), JAVA.variant("acks=0"), RDKAFKA.variant("retries=0"), RDKAFKA.variant("acks=0"));

    Client named(String other) {
        return new Client(other, isJava, settings);
    }

    Client with(String more) {
        return new Client(name, isJava, settings + " " + more);
    }

    Client variant(String setting) {
        return with(setting).named(name + " with " + setting);
    }

    Client transactional(String id) {
        return with("transactional.id=" + id).named("transactional " + name);
    }

    /** The same client behind the {@link Link}. */
    Client distant() {
        String host = Stage.brokers().get(0).split(":")[0];
        return with("bootstrap.servers=" + host + ":" + Stage.settings.relayPort()).named("distant " + name);
    }

    Map<String, Object> properties() {
        Map<String, Object> all = new HashMap<>(Stage.pairs("bootstrap.servers=" + Stage.settings.bootstrap() + " " + settings));
        all.put("client.id", Stage.unique(name + "#"));
        // Registering the metrics of hundreds of clients with JMX takes seconds.
        if (isJava) all.put("metric.reporters", "");
        return all;
    }

    KafkaProducer<byte[], byte[]> producer() {
        return new KafkaProducer<>(properties(), new ByteArraySerializer(), new ByteArraySerializer());
    }

    KafkaConsumer<byte[], byte[]> consumer() {
        return new KafkaConsumer<>(fromStart().properties(), new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    Client fromStart() {
        return with("auto.offset.reset=earliest isolation.level=read_committed");
    }
}
