import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The workload `sticky` or `keyed` with Kafka's own clients and their defaults, for `cargo acceptance loadgen --java`.
 * The arguments are the broker, the workload (which is also the topic), the producers, the rate, and the seconds of
 * the warm-up and of the measurement.
 */
public class FixedRate {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "auto.offset.reset", "earliest");
        String topic = arguments[1];
        int rate = Integer.parseInt(arguments[3]);
        int unmeasured = rate * Integer.parseInt(arguments[4]);
        int total = unmeasured + rate * Integer.parseInt(arguments[5]);
        var producers = IntStream.range(0, Integer.parseInt(arguments[2]))
            .mapToObj(it -> new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())).toList();
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList());

        long[] acknowledged = new long[total], arrived = new long[total];
        Thread reader = new Thread(() -> {
            for (int read = 0; read < total; ) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    var value = ByteBuffer.wrap(record.value());
                    arrived[value.getInt()] = System.nanoTime() - value.getLong();
                    read++;
                }
            }
        });
        reader.start();

        var random = new Random();
        long start = System.nanoTime();
        for (int next = 0; next < total; next++) {
            int number = next;
            long due = start + number * 1_000_000_000L / rate;
            while (System.nanoTime() < due) LockSupport.parkNanos(due - System.nanoTime());
            if (number == unmeasured) System.out.println("The warm-up is over.");
            byte[] key = topic.equals("keyed") ? Integer.toString(random.nextInt(1_000_000)).getBytes() : null;
            byte[] value = ByteBuffer.allocate(1000).putInt(number).putLong(due).array();
            producers.get(number % producers.size()).send(new ProducerRecord<>(topic, key, value),
                (result, error) -> acknowledged[number] = System.nanoTime() - due);
        }
        reader.join();
        producers.forEach(KafkaProducer::close);
        print("ack", Arrays.copyOfRange(acknowledged, unmeasured, total));
        print("end-to-end", Arrays.copyOfRange(arrived, unmeasured, total));
    }

    static void print(String name, long[] nanos) {
        Arrays.sort(nanos);
        Object[] millis = IntStream.of(500, 900, 990, 999).mapToObj(it -> nanos[nanos.length / 1000 * it] / 1e6).toArray();
        System.out.printf("Java's " + name + " latency: p50 %.2f ms  p90 %.2f ms  p99 %.2f ms  p99.9 %.2f ms%n", millis);
    }
}
