import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;

import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.image.writer.ImageWriterOptions;
import org.apache.kafka.image.writer.RecordListWriter;
import org.apache.kafka.metadata.MetadataRecordSerde;

/**
 * Builds a metadata image with Apache Kafka's own classes, and prints it as sorted records. The
 * argument is the directory of a metadata log that begins at offset 0.
 */
public final class MetadataImageDump {
    public static void main(String[] arguments) throws IOException {
        List<Path> segments;
        try (Stream<Path> files = Files.list(Path.of(arguments[0]))) {
            segments = files.filter(it -> it.toString().endsWith(".log")).sorted().toList();
        }
        MetadataImage image = MetadataImage.EMPTY;
        for (Path segment : segments) {
            var records = MemoryRecords.readableRecords(ByteBuffer.wrap(Files.readAllBytes(segment)));
            for (var batch : records.batches()) {
                batch.ensureValid();
                if (batch.isControlBatch()) {
                    continue;
                }
                var delta = new MetadataDelta.Builder().setImage(image).build();
                for (var record : batch) {
                    var value = new ByteBufferAccessor(record.value());
                    var message = MetadataRecordSerde.INSTANCE.read(value, record.valueSize()).message();
                    // Kafka's loader takes the markers of transactions out before the image sees them.
                    if (!message.getClass().getSimpleName().endsWith("TransactionRecord")) {
                        delta.replay(message);
                    }
                }
                image = delta.apply(MetadataProvenance.EMPTY);
            }
        }
        var writer = new RecordListWriter();
        image.write(writer, new ImageWriterOptions.Builder(image).build());
        writer.records().stream().map(it -> it.message().toString()).sorted()
                .forEach(System.out::println);
    }
}
