import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;
import java.util.function.DoubleSupplier;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.stats.CumulativeCount;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The workload `sticky` or `keyed` with Kafka's own clients and their defaults, for `cargo acceptance loadgen --java`.
 * The arguments are the broker, the workload (which is also the topic), the producers, the rate, and the seconds of
 * the warm-up and of the measurement. Messages arrive at random times, and latency counts from when they were due.
 * The output is a JSON object with the field names of the load generator's report.
 */
public class FixedRate {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        String topic = arguments[1];
        int rate = Integer.parseInt(arguments[3]);
        int unmeasured = rate * Integer.parseInt(arguments[4]);
        int total = unmeasured + rate * Integer.parseInt(arguments[5]);
        var producers = IntStream.range(0, Integer.parseInt(arguments[2]))
            .mapToObj(it -> new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())).toList();
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList());
        // The consumer has to find the end of the topic before the first message is sent.
        consumer.assignment().forEach(consumer::position);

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
        reader.setDaemon(true);
        reader.start();

        DoubleSupplier batches = counter(producers, "batch-size"), requests = counter(producers, "records-per-request");
        DoubleSupplier cpu = () -> ProcessHandle.current().info().totalCpuDuration().orElseThrow().toMillis() / 1e3;
        double batchesBefore = 0, requestsBefore = 0, cpuBefore = 0;
        var random = new Random();
        long previous = System.nanoTime();
        for (int next = 0; next < total; next++) {
            int number = next;
            // Exponential gaps and a random choice of the producer give each producer Poisson arrivals.
            long due = previous + (long) (random.nextExponential() * 1e9 / rate);
            var producer = producers.get(random.nextInt(producers.size()));
            previous = due;
            while (System.nanoTime() < due) LockSupport.parkNanos(due - System.nanoTime());
            // The first reading loads classes, which must not delay a measured message.
            if (number == 0 || number == unmeasured) {
                batchesBefore = batches.getAsDouble();
                requestsBefore = requests.getAsDouble();
                cpuBefore = cpu.getAsDouble();
            }
            byte[] key = topic.equals("keyed") ? Integer.toString(random.nextInt(1_000_000)).getBytes() : null;
            byte[] value = ByteBuffer.allocate(1000).putInt(number).putLong(due).array();
            producer.send(new ProducerRecord<>(topic, key, value), (result, error) -> {
                acknowledged[number] = System.nanoTime() - due;
                if (error != null) {
                    error.printStackTrace();
                    System.exit(1);
                }
            });
        }
        reader.join();
        double cpuSeconds = cpu.getAsDouble() - cpuBefore;
        producers.forEach(KafkaProducer::close);
        System.out.printf("""
            {"messages": %s, "batches": %s, "requests": %s, "own_cpu_seconds": %s, "latency": %s, "end_to_end_latency": %s}
            """, total - unmeasured, batches.getAsDouble() - batchesBefore, requests.getAsDouble() - requestsBefore,
            cpuSeconds, percentiles(acknowledged, unmeasured), percentiles(arrived, unmeasured));
    }

    /** Counts the samples of a sensor of all producers. Their public averages would include the warm-up. */
    static DoubleSupplier counter(List<KafkaProducer<byte[], byte[]>> producers, String sensor) throws Exception {
        var field = KafkaProducer.class.getDeclaredField("metrics");
        field.setAccessible(true);
        var counts = new ArrayList<Metric>();
        for (var producer : producers) {
            var metrics = (Metrics) field.get(producer);
            var name = metrics.metricName(sensor, "samples");
            metrics.getSensor(sensor).add(name, new CumulativeCount());
            counts.add(metrics.metric(name));
        }
        return () -> counts.stream().mapToDouble(it -> (double) it.metricValue()).sum();
    }

    static String percentiles(long[] nanos, int unmeasured) {
        long[] sorted = Arrays.stream(nanos).skip(unmeasured).sorted().toArray();
        long p50 = sorted[sorted.length / 2], p99 = sorted[sorted.length / 100 * 99];
        return "{\"p50_us\": %s, \"p99_us\": %s}".formatted(p50 / 1000, p99 / 1000);
    }
}
