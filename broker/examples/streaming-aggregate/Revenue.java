import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.Suppressed;
import org.apache.kafka.streams.kstream.TimeWindows;

/** Sums up each shop's sales for each minute. A sale has its shop as key and its price as value. */
public class Revenue {
    public static void main(String[] arguments) {
        String prefix = System.getenv("PREFIX");
        var builder = new StreamsBuilder();
        builder.stream(prefix + "sales", Consumed.with(Serdes.String(), Serdes.String()))
            .mapValues(price -> Long.parseLong(price))
            .groupByKey(Grouped.with(Serdes.String(), Serdes.Long()))
            // A sale belongs to the minute of its timestamp. It may arrive 30 seconds after that.
            .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofMinutes(1), Duration.ofSeconds(30)))
            .reduce(Long::sum)
            // Write one final result for each minute, and not an update for each sale.
            .suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()))
            .toStream()
            .map((window, sum) -> KeyValue.pair(
                window.key() + "@" + window.window().start(), sum.toString()))
            .to(prefix + "revenue", Produced.with(Serdes.String(), Serdes.String()));

        var config = new Properties();
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, System.getenv("BOOTSTRAP_SERVERS"));
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, prefix + "revenue");
        config.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);

        var streams = new KafkaStreams(builder.build(), config);
        streams.setStateListener((now, before) -> {
            if (now == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
