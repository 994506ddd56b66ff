package ringlog;

import static java.nio.charset.StandardCharsets.UTF_8;
import static ringlog.Main.require;
import static ringlog.Ringlog.JSON;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.List;
import java.util.Random;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Jackson writes values on several lines. They must pass consume and produce with every digit. */
record JsonData(Random random) {
    private static final int VALUES = 1000;
    private static final String SCHEMA = """
            {"items": {"$ref": "#"}, "additionalProperties": {"$ref": "#"}, "maxItems": 3}""";

    static String run(Ringlog ringlog, Random random) throws Exception {
        var subject = ringlog.register("json", "JSON", SCHEMA);
        List<byte[]> written = Stream.generate(() -> new JsonData(random).value(4))
                .map(it -> JSON.<JsonNode>valueToTree(it).toPrettyString().getBytes(UTF_8))
                .limit(VALUES)
                .toList();
        List<String> printed = ringlog.decode(subject, written);
        List<byte[]> encoded = ringlog.encode(subject, printed);
        var exact = JSON.reader(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);
        for (int index = 0; index < VALUES; index++) {
            JsonNode expected = exact.readTree(written.get(index));
            for (JsonNode found : List.of(exact.readTree(printed.get(index)), exact.readTree(encoded.get(index)))) {
                require(expected.equals(found), "written %s%nfound   %s", expected, found);
            }
        }
        return "%d values are equal in both directions".formatted(VALUES);
    }

    private Object value(int depth) {
        var texts = new AvroData(random);
        var children = Stream.generate(() -> value(depth - 1)).limit(random.nextInt(4));
        return switch (random.nextInt(depth > 0 ? 8 : 5)) {
            case 0 -> JSON.nullNode();
            case 1 -> random.nextBoolean();
            case 2 -> random.nextLong() >> random.nextInt(64);
            case 3 -> new BigDecimal(new BigInteger(120, random), random.nextInt(60));
            case 4 -> texts.text();
            case 5 -> children.toList();
            default -> children.collect(Collectors.toMap(it -> texts.text(), it -> it, (first, second) -> first));
        };
    }
}
