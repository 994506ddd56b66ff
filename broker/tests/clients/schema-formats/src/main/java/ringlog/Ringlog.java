package ringlog;

import static java.nio.charset.StandardCharsets.UTF_8;
import static ringlog.Main.require;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;

/** A broker's registry, and the commands produce and consume. Data is all that follows a schema's id. */
record Ringlog(String program, String broker, String registry) {
    static final ObjectMapper JSON = new ObjectMapper();
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private static final int PREFIX_BYTES = 5;

    /** A subject with one version. */
    record Subject(String name, int id) {}

    JsonNode request(String method, String path, Map<String, ?> body) throws Exception {
        var request = HttpRequest.newBuilder(URI.create(registry + path))
                .method(method, HttpRequest.BodyPublishers.ofString(JSON.writeValueAsString(body)))
                .header("Content-Type", "application/json")
                .timeout(Duration.ofMinutes(1));
        var answer = HTTP.send(request.build(), HttpResponse.BodyHandlers.ofString());
        require(answer.statusCode() == 200, "%s %s %s: %s", method, path, body, answer.body());
        return JSON.readTree(answer.body());
    }

    Subject register(String name, String format, String schema) throws Exception {
        var body = Map.of("schemaType", format, "schema", schema);
        return new Subject(name, request("POST", "/subjects/" + name + "/versions", body).get("id").asInt());
    }

    /** What consume prints for each datum. */
    List<String> decode(Subject subject, List<byte[]> data) throws Exception {
        List<String> lines = new ArrayList<>();
        for (byte[] datum : data) {
            var payload = ByteBuffer.allocate(PREFIX_BYTES + datum.length).put((byte) 0).putInt(subject.id());
            lines.add(JSON.writeValueAsString(Map.of("value_base64", payload.put(datum).array())));
        }
        run("produce --input json", lines);
        return consume("", lines.size());
    }

    /** What produce writes for each line of JSON. */
    List<byte[]> encode(Subject subject, List<String> lines, String... flags) throws Exception {
        run("produce --value-subject " + subject.name() + " " + String.join(" ", flags), lines);
        List<byte[]> data = new ArrayList<>();
        for (String line : consume("--json", lines.size())) {
            JsonNode message = JSON.readTree(line);
            byte[] payload = message.has("value_base64")
                    ? message.get("value_base64").binaryValue()
                    : message.get("value").asText().getBytes(UTF_8);
            require(payload[0] == 0 && ByteBuffer.wrap(payload).getInt(1) == subject.id(), "wrong id: %s", line);
            data.add(Arrays.copyOfRange(payload, PREFIX_BYTES, payload.length));
        }
        return data;
    }

    private List<String> consume(String flags, int count) throws Exception {
        List<String> lines = run("consume --last " + count + " " + flags, List.of());
        require(lines.size() == count, "expected %d messages: %s", count, lines);
        return lines;
    }

    private List<String> run(String words, List<String> input) throws Exception {
        List<String> command = new ArrayList<>(List.of(program));
        command.addAll(List.of(words.split(" ")));
        command.addAll(List.of("--topic", "data", "--bootstrap-server", broker, "--schema-registry", registry));
        Process process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        try (var stdin = process.outputWriter(UTF_8)) {
            stdin.write(String.join("\n", input));
        }
        List<String> output = process.inputReader(UTF_8).lines().toList();
        require(process.waitFor() == 0, "ringlog %s has failed", words);
        return output;
    }
}
