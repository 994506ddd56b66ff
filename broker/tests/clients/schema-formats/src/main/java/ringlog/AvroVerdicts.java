package ringlog;

import static ringlog.Main.require;

import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** The registry must store the text that Java prints, and give the verdicts of SchemaCompatibility. */
final class AvroVerdicts {
    /** Each registration waits for the disk, so one registered schema serves this many pairs. */
    private static final int PAIRS_PER_SUBJECT = 20;

    static String run(Ringlog ringlog, Random random, int pairs) throws Exception {
        AvroSchemas schemas = new AvroSchemas(random);
        Map<String, Integer> reasons = new TreeMap<>();
        int done = 0;
        int compatible = 0;
        while (done < pairs) {
            var older = schemas.next(random.nextInt(1, 5));
            String versions = "/subjects/pairs-" + done + "/versions";
            String stored = ringlog.request("POST", versions, Map.of("schema", older.text())).get("schema").asText();
            require(stored.equals(older.schema().toString()), "stored %s%nJava   %s", stored, older.schema());
            boolean isForward = random.nextInt(3) == 0;
            if (isForward) {
                ringlog.request("PUT", "/config/pairs-" + done, Map.of("compatibility", "FORWARD"));
            }
            for (int end = Math.min(pairs, done + PAIRS_PER_SUBJECT); done < end; done++) {
                var newer = schemas.changed(older);
                var reader = isForward ? older : newer;
                var writer = isForward ? newer : older;
                List<String> expected = reasons(reader.schema(), writer.schema());
                var answer = ringlog.request("POST", "/compatibility" + versions, Map.of("schema", newer.text()));
                require(answer.get("is_compatible").asBoolean() == expected.isEmpty(),
                        "Java %s, Ringlog %s%nreader %s%nwriter %s", expected, answer, reader.text(), writer.text());
                compatible += expected.isEmpty() ? 1 : 0;
                expected.forEach(reason -> reasons.merge(reason, 1, Integer::sum));
            }
        }
        require(Math.min(compatible, pairs - compatible) >= pairs / 5, "one-sided: %d are compatible", compatible);
        return "%d equal verdicts, of which %d are compatible. Reasons: %s".formatted(pairs, compatible, reasons);
    }

    private static List<String> reasons(Schema reader, Schema writer) {
        try {
            var result = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult();
            return result.getIncompatibilities().stream().map(it -> it.getType().name()).distinct().toList();
        } catch (AvroRuntimeException ambiguous) {
            // Confluent's registry also takes this exception for an incompatibility.
            return List.of("AMBIGUOUS_FIELD_ALIAS");
        }
    }
}
