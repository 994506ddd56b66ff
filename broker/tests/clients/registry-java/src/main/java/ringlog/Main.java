package ringlog;

import java.io.*;
import java.util.*;
import java.util.concurrent.Callable;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.*;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.*;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client
    .rest.entities.SchemaReference;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client
    .rest.exceptions.RestClientException;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.*;
import org.apache.flink.avro.shaded.org.apache.avro.generic.*;
import org.apache.flink.avro.shaded.org.apache.avro.io.*;
import org.apache.flink.formats.avro.registry.confluent.ConfluentSchemaRegistryCoder;

/** Confluent's client for Java. acceptance/src/registry/clients.rs describes the steps. */
public final class Main {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final String SUBJECT = "java/a b";
    private static final AvroSchema NARROW = new AvroSchema("\"int\"");
    private static final AvroSchema WIDE = new AvroSchema("\"long\"");
    private static final AvroSchema OTHER = new AvroSchema("\"string\"");
    private static String url;

    public static void main(String[] arguments) throws Exception {
        url = arguments[0];
        boolean isWriting = arguments[1].equals("write");
        if (isWriting) {
            checkVersions();
            checkSettings();
            checkDeletion();
        }
        List<Object> answers = new ArrayList<>();
        for (JsonNode testCase : JSON.readTree(new File("cases.json"))) {
            answers.add(isWriting ? write(testCase) : read(testCase));
        }
        JSON.writeValue(System.out, answers);
    }

    /** Each call gets a new client, so that no answer comes from a cache. */
    private static SchemaRegistryClient client() {
        return new CachedSchemaRegistryClient(url, 10);
    }

    private static void checkVersions() throws Exception {
        int id = client().register(SUBJECT, NARROW);
        equal(client().getId(SUBJECT, NARROW), id);
        equal(client().getSchemaById(id), NARROW);
        equal(client().getAllSubjectsById(id).contains(SUBJECT), true);
        refused(40403, () -> client().getId(SUBJECT, WIDE));
        refused(40403, () -> client().getSchemaById(Integer.MAX_VALUE));
        equal(client().testCompatibility(SUBJECT, WIDE), true);
        equal(client().testCompatibility(SUBJECT, OTHER), false);
        equal(client().testCompatibilityVerbose(SUBJECT, OTHER).isEmpty(), false);
        refused(40901, () -> client().register(SUBJECT, OTHER));
        int wideId = client().register(SUBJECT, WIDE, true);
        equal(client().getLatestSchemaMetadata(SUBJECT).getId(), wideId);
        equal(client().getVersion(SUBJECT, WIDE), 2);
        equal(client().getSchemas(SUBJECT, false, false), List.of(NARROW, WIDE));
        refused(40402, () -> client().getSchemaMetadata(SUBJECT, 3));
    }

    private static void checkSettings() throws Exception {
        equal(client().getCompatibility(null), "BACKWARD");
        refused(42203, () -> client().updateCompatibility(SUBJECT, "SIDEWAYS"));
        equal(client().updateCompatibility(SUBJECT, "NONE"), "NONE");
        equal(client().getCompatibility(SUBJECT), "NONE");
        equal(client().setMode("READONLY", SUBJECT), "READONLY");
        equal(client().getMode(SUBJECT), "READONLY");
        equal(client().getMode(), "READWRITE");
        refused(42205, () -> client().register(SUBJECT, OTHER));
        client().deleteMode(SUBJECT);
        client().register(SUBJECT, OTHER);
        client().deleteCompatibility(SUBJECT);
        refused(40408, () -> client().getCompatibility(SUBJECT));
    }

    private static void checkDeletion() throws Exception {
        refused(40407, () -> client().deleteSchemaVersion(SUBJECT, "1", true));
        equal(client().deleteSchemaVersion(SUBJECT, "1"), 1);
        equal(client().getAllVersions(SUBJECT), List.of(2, 3));
        equal(client().getAllVersions(SUBJECT, true), List.of(1, 2, 3));
        equal(client().deleteSchemaVersion(SUBJECT, "1", true), 1);
        refused(40405, () -> client().deleteSubject(SUBJECT, true));
        equal(client().deleteSubject(SUBJECT), List.of(2, 3));
        equal(client().getAllSubjects().contains(SUBJECT), false);
        equal(client().getAllSubjects(true).contains(SUBJECT), true);
        equal(client().deleteSubject(SUBJECT, true), List.of(2, 3));
        refused(40401, () -> client().getAllVersions(SUBJECT, true));
    }

    private static Map<String, byte[]> write(JsonNode testCase) throws Exception {
        String subject = testCase.get("topic").asText() + "-value";
        String part = testCase.get("topic").asText() + "-part";
        client().register(part, new AvroSchema(testCase.get("referenced").toString()));
        var references = List.of(new SchemaReference(testCase.get("reference").asText(), part, 1));
        String text = testCase.get("schema").toString();
        var schema = (AvroSchema) client().parseSchema("AVRO", text, references).orElseThrow();
        int id = client().register(subject, schema);
        equal(client().getSchemaById(id).references(), references);
        refused(42206, () -> client().deleteSubject(part));

        // Flink sends the schema with its reference written out, which must add no version.
        var payload = new ByteArrayOutputStream();
        var avro = schema.rawSchema();
        new ConfluentSchemaRegistryCoder(subject, client()).writeSchema(avro, payload);
        equal(client().getAllVersions(subject), List.of(1));
        var decoder = DecoderFactory.get().jsonDecoder(avro, testCase.get("value").toString());
        Object value = new GenericDatumReader<>(avro).read(null, decoder);
        var encoder = EncoderFactory.get().directBinaryEncoder(payload, null);
        new GenericDatumWriter<>(avro).write(value, encoder);
        return Map.of("payload", payload.toByteArray());
    }

    private static JsonNode read(JsonNode testCase) throws Exception {
        var payload = new ByteArrayInputStream(testCase.at("/message/payload").binaryValue());
        var avro = new ConfluentSchemaRegistryCoder(client()).readSchema(payload);
        var decoder = DecoderFactory.get().binaryDecoder(payload, null);
        return JSON.readTree(new GenericDatumReader<>(avro).read(null, decoder).toString());
    }

    private static void equal(Object found, Object expected) {
        if (!expected.equals(found)) {
            throw new AssertionError("expected " + expected + ", but found " + found);
        }
    }

    private static void refused(int errorCode, Callable<?> call) throws Exception {
        try {
            Object answer = call.call();
            throw new AssertionError("expected the error " + errorCode + ", but found " + answer);
        } catch (RestClientException refusal) {
            equal(refusal.getErrorCode(), errorCode);
        }
    }
}
