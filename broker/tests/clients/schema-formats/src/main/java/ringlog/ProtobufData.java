package ringlog;

import static ringlog.Main.require;
import static ringlog.Ringlog.JSON;

import com.fasterxml.jackson.databind.JsonNode;
import com.google.protobuf.ByteString;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.Message;
import com.google.protobuf.util.Durations;
import com.google.protobuf.util.JsonFormat;
import com.google.protobuf.util.Timestamps;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.stream.Stream;

/**
 * Google's library links the registry's descriptors with the real files of google/type, and writes values. Consume
 * must print the same JSON as the library. Then produce gets those lines, and the library must read the values.
 */
record ProtobufData(Random random) {
    private static final int SCHEMAS = 20;
    private static final int VALUES = 50;
    private static final String[] KEYS =
            "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string".split(" ");
    private static final String[] OTHERS = "float double bytes Size Event".split(" ");
    private static final String[] BUILT_IN = ("CalendarPeriod Color Date DateTime DayOfWeek Decimal Expr Fraction "
            + "Interval LatLng Money Month PhoneNumber PostalAddress Quaternion TimeOfDay").split(" ");
    private static final double[] SPECIAL = {Double.NaN, 1 / 0.0, -1 / 0.0, 0, 0.1, 3.4e38};
    /** The path to the second message type of a file. */
    private static final ByteString PATH = ByteString.copyFrom(new byte[] {2, 2});

    static String run(Ringlog ringlog, Random random) throws Exception {
        var data = new ProtobufData(random);
        for (int index = 0; index < SCHEMAS; index++) {
            String builtIn = "google.type." + BUILT_IN[index % BUILT_IN.length];
            var imported = (FileDescriptor)
                    Class.forName("com." + builtIn + "Proto").getMethod("getDescriptor").invoke(null);
            String text = data.schema(2 + index % 2, imported.getName(), builtIn);
            var subject = ringlog.register("protobuf-" + index, "PROTOBUF", text);
            String path = "/schemas/ids/" + subject.id() + "?format=serialized";
            String serialized = ringlog.request("GET", path, Map.of()).get("schema").asText();
            require(ringlog.register(subject.name(), "PROTOBUF", serialized).equals(subject), "two ids: %s", text);
            var proto = FileDescriptorProto.parseFrom(Base64.getDecoder().decode(serialized));
            var file = FileDescriptor.buildFrom(proto, new FileDescriptor[] {imported});
            data.compare(ringlog, subject, file.findMessageTypeByName("Event"));
        }
        return "%d values of %d schemas are equal in both directions".formatted(SCHEMAS * VALUES, SCHEMAS);
    }

    private String schema(int version, String file, String builtIn) {
        List<String> fields = new ArrayList<>();
        for (int number = 2; number < 16; number++) {
            String shape = pick(version == 3 ? "%s %s" : "optional %s %s", "optional %s %s", "repeated %s %s",
                    "map<" + pick(KEYS) + ", %s> %s", "oneof choice" + number + " { %s %s }");
            fields.add(shape.formatted(pick(pick(KEYS), pick(OTHERS)), "field_%d = %d;".formatted(number, number)));
        }
        return """
                syntax = "proto%d"; package shop; import "%s";
                enum Size { SMALL = 0; LARGE = 7; ODD = -1; }
                message First {}
                message Event { repeated %s built_in = 1; %s }
                """.formatted(version, file, builtIn, String.join("\n", fields));
    }

    private void compare(Ringlog ringlog, Ringlog.Subject subject, Descriptor type) throws Exception {
        List<Message> values = Stream.generate(() -> message(type, 3)).limit(VALUES).toList();
        var written = values.stream().map(it -> PATH.concat(it.toByteString()).toByteArray()).toList();
        List<String> printed = ringlog.decode(subject, written);
        List<byte[]> encoded = ringlog.encode(subject, printed, "--value-message", "shop.Event");
        var printer = JsonFormat.printer().preservingProtoFieldNames().alwaysPrintFieldsWithNoPresence();
        for (int index = 0; index < VALUES; index++) {
            JsonNode expected = JSON.readTree(printer.print(values.get(index)));
            require(expected.equals(ProtobufData::compareScalars, JSON.readTree(printed.get(index))),
                    "written %s%nprinted %s", expected, printed.get(index));
            var bytes = ByteString.copyFrom(encoded.get(index));
            JsonNode read = JSON.readTree(printer.print(DynamicMessage.parseFrom(type, bytes.substring(PATH.size()))));
            require(bytes.startsWith(PATH) && read.equals(expected), "given %s%nread  %s", expected, read);
        }
    }

    /** Google quotes integers of 64 bits, and gives some floats more digits. Reading back checks every bit. */
    private static int compareScalars(JsonNode expected, JsonNode printed) {
        if (expected.isDouble() && printed.isNumber()) {
            return Float.compare(expected.floatValue(), printed.floatValue());
        }
        return expected.equals(printed) || printed.isNumber() && expected.asText().equals(printed.asText()) ? 0 : 1;
    }

    private Message message(Descriptor type, int depth) {
        var message = DynamicMessage.newBuilder(type);
        for (FieldDescriptor field : type.getFields()) {
            for (int count = depth > 0 ? random.nextInt(3) : 0; count > 0; count--) {
                if (field.isRepeated()) {
                    message.addRepeatedField(field, value(field, depth - 1));
                } else {
                    message.setField(field, value(field, depth - 1));
                }
            }
        }
        return message.build();
    }

    private Object value(FieldDescriptor field, int depth) {
        double special = SPECIAL[random.nextInt(SPECIAL.length)];
        return switch (field.getJavaType()) {
            case BOOLEAN -> random.nextBoolean();
            case INT -> random.nextInt() >> random.nextInt(32);
            case LONG -> random.nextLong() >> random.nextInt(64);
            case FLOAT -> random.nextBoolean() ? (float) special : Float.intBitsToFloat(random.nextInt());
            case DOUBLE -> random.nextBoolean() ? special : Double.longBitsToDouble(random.nextLong());
            case STRING -> new AvroData(random).text();
            case BYTE_STRING -> ByteString.copyFromUtf8(new AvroData(random).text());
            case ENUM -> field.getEnumType().getValues().get(random.nextInt(field.getEnumType().getValues().size()));
            case MESSAGE -> switch (field.getMessageType().getName()) {
                case "Timestamp" -> Timestamps.fromNanos(random.nextLong());
                case "Duration" -> Durations.fromMillis(random.nextInt());
                default -> message(field.getMessageType(), depth);
            };
        };
    }

    private String pick(String... items) {
        return items[random.nextInt(items.length)];
    }
}
