package ringlog;

import java.util.Map;
import java.util.Random;
import java.util.TreeMap;

/** Arguments: the program ringlog, the broker, the registry's URL, the seed, the pairs, a prefix of parts. */
public final class Main {
    /** Returns what it has compared, and throws at a difference. */
    interface Part {
        String run(Ringlog ringlog, Random random) throws Exception;
    }

    public static void main(String[] arguments) {
        long seed = Long.parseLong(arguments[3]);
        int pairs = Integer.parseInt(arguments[4]);
        Map<String, Part> parts = new TreeMap<>();
        parts.put("avro-verdicts", (ringlog, random) -> AvroVerdicts.run(ringlog, random, pairs));
        parts.put("avro-ids", AvroIds::run);
        parts.put("avro-data", AvroData::run);
        parts.put("json-data", JsonData::run);
        parts.put("protobuf-data", ProtobufData::run);
        parts.keySet().removeIf(name -> !name.startsWith(arguments[5]));
        require(!parts.isEmpty(), "no part begins with %s", arguments[5]);

        Ringlog ringlog = new Ringlog(arguments[0], arguments[1], arguments[2]);
        boolean hasFailed = false;
        for (var part : parts.entrySet()) {
            try {
                System.out.println(part.getKey() + ": " + part.getValue().run(ringlog, new Random(seed)));
            } catch (Exception | AssertionError failure) {
                System.out.println("FAILED. To repeat it: --only " + part.getKey() + " --seed " + seed);
                failure.printStackTrace(System.out);
                hasFailed = true;
            }
        }
        System.exit(hasFailed ? 1 : 0);
    }

    static void require(boolean condition, String format, Object... values) {
        if (!condition) {
            throw new AssertionError(format.formatted(values));
        }
    }
}
