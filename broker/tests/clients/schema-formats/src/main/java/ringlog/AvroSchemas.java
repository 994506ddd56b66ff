package ringlog;

import static ringlog.Ringlog.JSON;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.function.Consumer;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;

/** Generates Avro schemas, and changes them. It returns only schemas that Java accepts. */
final class AvroSchemas {
    private static final List<String> PRIMITIVES =
            List.of("null", "boolean", "int", "long", "float", "double", "bytes", "string");
    private static final List<String> LOGICAL_TYPES = List.of("int date", "int time-millis", "long time-micros",
            "long timestamp-millis", "long local-timestamp-nanos", "string uuid", "bytes big-decimal", "string date");

    /** A schema as it was generated, and as Java has read it. */
    record Generated(String text, Schema schema) {}

    /** A type in a schema, and the way to replace it. */
    private record Place(JsonNode type, Consumer<JsonNode> replace) {}

    private final Random random;
    /** The types that may be referred to. */
    private final List<String> names = new ArrayList<>();
    private int serial;

    AvroSchemas(Random random) {
        this.random = random;
    }

    /** A record with this many fields. */
    Generated next(int fields) {
        Generated generated = null;
        while (generated == null) {
            names.clear();
            generated = parse(record(fields, 3).toString());
        }
        return generated;
    }

    /** A schema that differs from the given one by up to three changes. */
    Generated changed(Generated original) throws IOException {
        List<String> originalNames = List.copyOf(names);
        Generated generated = null;
        while (generated == null || generated.text().equals(original.text())) {
            ArrayNode root = JSON.createArrayNode().add(JSON.readTree(original.text()));
            for (int left = random.nextInt(1, 4); left > 0; left--) {
                List<Place> places = new ArrayList<>();
                collect(root.get(0), type -> root.set(0, type), places);
                change(pick(places), places);
            }
            names.retainAll(originalNames);
            generated = parse(root.get(0).toString());
        }
        return generated;
    }

    private static Generated parse(String text) {
        try {
            return new Generated(text, new Schema.Parser().parse(text));
        } catch (AvroRuntimeException | NullPointerException | NumberFormatException invalid) {
            // The last two stand for an undefined name at the top, and for a text as a float's default.
            return null;
        }
    }

    private JsonNode type(int depth) {
        return switch (random.nextInt(depth > 0 ? 14 : 8)) {
            case 0, 1, 2 -> primitive();
            case 3 -> {
                String[] words = pick(LOGICAL_TYPES).split(" ");
                yield object(words[0]).put("logicalType", words[1]).put("connect.version", 1);
            }
            case 4 -> decimal(random.nextBoolean() ? object("bytes") : named("fixed").put("size", 20));
            case 5 -> named("fixed").put("size", random.nextInt(4));
            case 6 -> {
                ObjectNode type = named("enum");
                type.putArray("symbols").add("A").add("B").add("Ç");
                yield random.nextInt(3) == 0 ? type.put("default", "A") : type;
            }
            // The first branch ends the recursion of generated data.
            case 7 -> JSON.createArrayNode().add("null").add(names.isEmpty() ? "int" : pick(names));
            case 8 -> object("array").set("items", type(depth - 1));
            case 9 -> object("map").set("values", type(depth - 1));
            case 10, 11 -> record(random.nextInt(4), depth);
            default -> {
                ArrayNode union = JSON.createArrayNode().add(primitive());
                for (int left = random.nextInt(4); left > 0; left--) {
                    JsonNode branch = type(depth - 1);
                    union.add(branch.isArray() ? branch.get(branch.size() - 1) : branch);
                }
                yield union;
            }
        };
    }

    private JsonNode primitive() {
        return random.nextInt(5) == 0 ? object(pick(PRIMITIVES)) : new TextNode(pick(PRIMITIVES));
    }

    private ObjectNode decimal(ObjectNode type) {
        return type.put("scale", random.nextInt(6)).put("precision", 45).put("logicalType", "decimal");
    }

    private ObjectNode named(String kind) {
        String name = pick(List.of("", "shop.", "shop.", "org.bank.")) + "T" + serial++;
        names.add(name);
        return object(kind).put("namespace", "").put("name", name);
    }

    private ObjectNode record(int count, int depth) {
        ObjectNode record = named("record");
        ArrayNode fields = record.putArray("fields");
        while (fields.size() < count) {
            fields.add(field(depth - 1));
        }
        return record;
    }

    private ObjectNode field(int depth) {
        ObjectNode field = JSON.createObjectNode().set("type", type(depth));
        if (random.nextBoolean()) {
            field.putPOJO("default", defaultOf(field.get("type")));
        }
        return field.put("name", "f" + serial++);
    }

    private static Object defaultOf(JsonNode type) {
        return switch (kind(type)) {
            case "union" -> defaultOf(type.get(0));
            case "null" -> null;
            case "boolean" -> true;
            case "int", "long", "float", "double" -> 7;
            case "array" -> List.of();
            case "map", "record" -> Map.of();
            default -> "A";
        };
    }

    private static void collect(JsonNode type, Consumer<JsonNode> replace, List<Place> places) {
        places.add(new Place(type, replace));
        for (int next = 0; type.isArray() && next < type.size(); next++) {
            int index = next;
            collect(type.get(index), it -> ((ArrayNode) type).set(index, it), places);
        }
        for (String key : List.of("items", "values")) {
            if (type.has(key)) {
                collect(type.get(key), it -> ((ObjectNode) type).set(key, it), places);
            }
        }
        for (JsonNode field : type.path("fields")) {
            collect(field.get("type"), it -> ((ObjectNode) field).set("type", it), places);
        }
    }

    private void change(Place place, List<Place> all) {
        JsonNode type = place.type();
        int choice = random.nextInt(12);
        if (choice == 0) {
            place.replace().accept(type(1));
        } else if (choice == 1 && type.isArray() && !type.isEmpty()) {
            place.replace().accept(type.get(random.nextInt(type.size())));
        } else if (choice == 1) {
            place.replace().accept(JSON.createArrayNode().add(type).add(type(1)));
        } else if (choice < 6 && type.has("name")) {
            rename((ObjectNode) type, all);
        } else if (choice < 9 && !type.path("fields").isEmpty()) {
            changeField(type.get("fields"));
        } else if (choice == 6 && type.has("symbols")) {
            ((ObjectNode) type).put("default", type.has("default") ? null : "B");
        } else {
            switch (kind(type)) {
                case "record" -> changeList((ArrayNode) type.get("fields"), field(1));
                case "enum" -> changeList((ArrayNode) type.get("symbols"), new TextNode("S" + serial++));
                case "union" -> changeList((ArrayNode) type, type(1));
                case "fixed" -> decimal((ObjectNode) type).put("size", pick(List.of(2, 20)));
                default -> place.replace().accept(primitive());
            }
        }
    }

    /** Adds, removes or moves an item. A move can put a type's use before its definition. */
    private void changeList(ArrayNode list, JsonNode added) {
        switch (list.isEmpty() ? 0 : random.nextInt(3)) {
            case 0 -> list.insert(random.nextInt(list.size() + 1), added);
            case 1 -> list.remove(random.nextInt(list.size()));
            default -> list.add(list.remove(0));
        }
    }

    private void changeField(JsonNode fields) {
        ObjectNode field = (ObjectNode) fields.get(random.nextInt(fields.size()));
        switch (random.nextInt(6)) {
            case 0 -> field.put("doc", "changed").put("order", "ignore").remove("default");
            case 1 -> field.putArray("aliases").add(fields.get(0).get("name"));
            case 2 -> field.put("name", "f" + serial++);
            default -> field.putArray("aliases").add(field.replace("name", new TextNode("f" + serial++)));
        }
    }

    /** Changes the name or the namespace, and may add the old name as a full or a relative alias. */
    private void rename(ObjectNode type, List<Place> all) {
        String before = type.get("name").asText();
        String last = before.substring(before.lastIndexOf('.') + 1);
        String after = pick(List.of("moved." + last, before + "x", "shop.T" + serial++));
        type.put("name", after);
        if (random.nextInt(4) > 0) {
            type.putArray("aliases").add("Unused").add(random.nextBoolean() ? before : last);
        }
        for (Place place : all) {
            if (before.equals(place.type().textValue())) {
                place.replace().accept(new TextNode(after));
            }
        }
    }

    private static String kind(JsonNode type) {
        return type.isArray() ? "union" : type.path("type").asText(type.asText());
    }

    private static ObjectNode object(String kind) {
        return JSON.createObjectNode().put("type", kind);
    }

    private <T> T pick(List<T> items) {
        return items.get(random.nextInt(items.size()));
    }
}
