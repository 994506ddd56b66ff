package ringlog;

import static ringlog.Main.require;
import static ringlog.Ringlog.JSON;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.io.ByteArrayOutputStream;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.stream.Stream;
import org.apache.avro.Conversions;
import org.apache.avro.LogicalTypes;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.generic.GenericFixed;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;

/** Java writes values, and consume must print them. Then produce gets those lines, and Java must read the values. */
record AvroData(Random random) {
    private static final int SCHEMAS = 40;
    private static final int VALUES = 50;
    private static final Conversions.DecimalConversion DECIMALS = new Conversions.DecimalConversion();
    private static final double[] SPECIAL = {Double.NaN, 1 / 0.0, -1 / 0.0, -0.0, 0, 0.1, Float.MAX_VALUE};
    private static final int[] CHARACTERS = "aZ0 \"\\\n\0é語😀".codePoints().toArray();

    static String run(Ringlog ringlog, Random random) throws Exception {
        AvroSchemas schemas = new AvroSchemas(random);
        for (int index = 0; index < SCHEMAS; index++) {
            var generated = schemas.next(8);
            var subject = ringlog.register("avro-" + index, "AVRO", generated.text());
            new AvroData(random).compare(ringlog, subject, generated.schema());
        }
        return "%d values of %d schemas are equal in both directions".formatted(SCHEMAS * VALUES, SCHEMAS);
    }

    private void compare(Ringlog ringlog, Ringlog.Subject subject, Schema schema) throws Exception {
        List<Object> values = Stream.generate(() -> value(schema, 5)).limit(VALUES).toList();
        List<byte[]> written = new ArrayList<>();
        for (Object value : values) {
            var bytes = new ByteArrayOutputStream();
            // The blocking encoder gives the blocks of arrays and maps a size.
            var encoder = random.nextBoolean()
                    ? EncoderFactory.get().binaryEncoder(bytes, null)
                    : EncoderFactory.get().blockingBinaryEncoder(bytes, null);
            new GenericDatumWriter<>(schema).write(value, encoder);
            encoder.flush();
            written.add(bytes.toByteArray());
        }
        List<String> printed = ringlog.decode(subject, written);
        List<byte[]> encoded = ringlog.encode(subject, printed);
        var reader = new GenericDatumReader<>(schema);
        for (int index = 0; index < VALUES; index++) {
            JsonNode expected = json(schema, values.get(index));
            require(expected.equals(AvroData::compareScalars, JSON.readTree(printed.get(index))),
                    "%s%nwritten %s%nprinted %s", schema, expected, printed.get(index));
            var decoder = DecoderFactory.get().binaryDecoder(encoded.get(index), null);
            JsonNode read = json(schema, reader.read(null, decoder));
            require(read.equals(expected) && decoder.isEnd(), "%s%ngiven %s%nread  %s", schema, expected, read);
        }
    }

    private Object value(Schema schema, int depth) {
        if (schema.getLogicalType() instanceof LogicalTypes.Decimal type) {
            var number = new BigDecimal(new BigInteger(random.nextInt(140), random), type.getScale());
            return Conversions.convertToRawType(random.nextBoolean() ? number : number.negate(), schema, type, DECIMALS);
        }
        int count = depth > 0 ? random.nextInt(4) : 0;
        double special = SPECIAL[random.nextInt(SPECIAL.length)];
        return switch (schema.getType()) {
            case NULL -> null;
            case BOOLEAN -> random.nextBoolean();
            case INT -> random.nextInt() >> random.nextInt(32);
            case LONG -> random.nextLong() >> random.nextInt(64);
            case FLOAT -> count == 0 ? (float) special : Float.intBitsToFloat(random.nextInt());
            case DOUBLE -> count == 0 ? special : Double.longBitsToDouble(random.nextLong());
            case STRING -> text();
            case BYTES -> ByteBuffer.wrap(bytes(count));
            case FIXED -> new GenericData.Fixed(schema, bytes(schema.getFixedSize()));
            case ENUM -> new GenericData.EnumSymbol(schema, pick(schema.getEnumSymbols()));
            case UNION -> value(depth > 0 ? pick(schema.getTypes()) : schema.getTypes().get(0), depth - 1);
            case ARRAY -> Stream.generate(() -> value(schema.getElementType(), depth - 1)).limit(count).toList();
            case MAP -> {
                Map<String, Object> map = new HashMap<>();
                while (map.size() < count) {
                    map.put(text(), value(schema.getValueType(), depth - 1));
                }
                yield map;
            }
            case RECORD -> {
                var record = new GenericData.Record(schema);
                schema.getFields().forEach(field -> record.put(field.pos(), value(field.schema(), depth - 1)));
                yield record;
            }
        };
    }

    /** A value of Java's in the form that Ringlog documents. */
    private static JsonNode json(Schema schema, Object value) {
        if (schema.getLogicalType() instanceof LogicalTypes.Decimal type) {
            var number = (BigDecimal) Conversions.convertToLogicalType(value, schema, type, DECIMALS);
            return new TextNode(number.toPlainString());
        }
        ObjectNode object = JSON.createObjectNode();
        return switch (schema.getType()) {
            case NULL, BOOLEAN, INT, LONG -> JSON.valueToTree(value);
            case FLOAT, DOUBLE ->
                JSON.valueToTree(Double.isFinite(((Number) value).doubleValue()) ? value : value.toString());
            case STRING, ENUM -> new TextNode(value.toString());
            case BYTES -> new TextNode(Base64.getEncoder().encodeToString(((ByteBuffer) value).array()));
            case FIXED -> new TextNode(Base64.getEncoder().encodeToString(((GenericFixed) value).bytes()));
            case UNION -> {
                Schema branch = schema.getTypes().get(GenericData.get().resolveUnion(schema, value));
                boolean isNamed = value != null && schema.getTypes().size() > (schema.isNullable() ? 2 : 1);
                yield isNamed ? object.set(branch.getFullName(), json(branch, value)) : json(branch, value);
            }
            case ARRAY -> {
                ArrayNode array = JSON.createArrayNode();
                ((List<?>) value).forEach(item -> array.add(json(schema.getElementType(), item)));
                yield array;
            }
            case MAP -> {
                ((Map<?, ?>) value).forEach((key, it) -> object.set(key.toString(), json(schema.getValueType(), it)));
                yield object;
            }
            case RECORD -> {
                for (Schema.Field field : schema.getFields()) {
                    object.set(field.name(), json(field.schema(), ((GenericRecord) value).get(field.pos())));
                }
                yield object;
            }
        };
    }

    /** Parsed JSON does not know the widths of its numbers. */
    private static int compareScalars(JsonNode expected, JsonNode printed) {
        return expected.isFloat() && printed.isNumber()
                ? Float.compare(expected.floatValue(), Float.parseFloat(printed.asText()))
                : expected.toString().compareTo(printed.toString());
    }

    String text() {
        int[] characters = random.ints(random.nextInt(6), 0, CHARACTERS.length).map(it -> CHARACTERS[it]).toArray();
        return new String(characters, 0, characters.length);
    }

    private byte[] bytes(int count) {
        byte[] bytes = new byte[count];
        random.nextBytes(bytes);
        return bytes;
    }

    private <T> T pick(List<T> items) {
        return items.get(random.nextInt(items.size()));
    }
}
