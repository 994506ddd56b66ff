package ringlog;

import static ringlog.Main.require;
import static ringlog.Ringlog.JSON;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.avro.Schema;

/** A file, and the text that Java prints for it with its references written out, must get the same id. */
final class AvroIds {
    private static final int SCHEMAS = 300;

    static String run(Ringlog ringlog, Random random) throws Exception {
        AvroSchemas schemas = new AvroSchemas(random);
        for (int index = 0; index < SCHEMAS; index++) {
            var imported = schemas.next(random.nextInt(1, 4));
            String name = imported.schema().getFullName();
            ringlog.register("imported-" + index, "AVRO", imported.text());
            var record = (ObjectNode) JSON.readTree(schemas.next(random.nextInt(1, 4)).text());
            var fields = (ArrayNode) record.get("fields");
            fields.insertObject(random.nextInt(fields.size())).put("name", "imported").put("type", name);
            fields.addObject().put("name", "number").put("type", "double").put("default", "NUMBER");
            String file = shuffled(record, random).toPrettyString()
                    .replace("\"NUMBER\"", List.of("1e3", "2.50", "7", "\"0.5\"").get(random.nextInt(4)));

            String subject = "/subjects/ids-" + index;
            var references = List.of(Map.of("name", name, "subject", "imported-" + index, "version", 1));
            var registered = ringlog.request("POST", subject + "/versions", Map.of("schema", file, "references", references));
            // A class that was generated from the file may have its properties in any order.
            for (String source : List.of(file, shuffled(JSON.readTree(file), random).toString())) {
                var parser = new Schema.Parser();
                parser.parse(imported.text());
                var printed = Map.of("schema", parser.parse(source).toString());
                for (String path : List.of(subject, subject + "/versions")) {
                    var found = ringlog.request("POST", path, printed);
                    require(found.get("id").equals(registered.get("id")), "file %s%nJava %s", file, printed);
                }
            }
        }
        return "%d files have the id of Java's text".formatted(SCHEMAS);
    }

    private static JsonNode shuffled(JsonNode node, Random random) {
        if (node.isArray()) {
            ArrayNode array = JSON.createArrayNode();
            node.forEach(item -> array.add(shuffled(item, random)));
            return array;
        } else if (node.isObject()) {
            var properties = new ArrayList<>(node.properties());
            Collections.shuffle(properties, random);
            ObjectNode object = JSON.createObjectNode();
            properties.forEach(it -> object.set(it.getKey(), shuffled(it.getValue(), random)));
            return object;
        }
        return node;
    }
}
