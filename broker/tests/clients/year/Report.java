import java.lang.reflect.*;
import java.util.*;
import java.util.regex.*;
import org.apache.kafka.clients.NetworkClient;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.AbstractResponse;
import org.slf4j.*;

/** What the clients have met in the current episode. `acceptance/src/year/report.rs` judges it. */
final class Report {
    static final String CLOSED = "connection closed";
    static final String REDELIVERED = "offsets delivered again";
    /** The client that prepares an episode. It polls for new topics, so its errors mean nothing. */
    static final String SETUP = "setup";
    /** These errors are steps of the protocol. A broker gives the last one while it fetches more producer ids. */
    private static final Pattern ORDINARY = Pattern.compile(".* (MEMBER_ID_REQUIRED|REBALANCE_IN_PROGRESS|CONCURRENT_TRANSACTIONS)"
            + "|ApiVersions UNSUPPORTED_VERSION|InitProducerId COORDINATOR_LOAD_IN_PROGRESS");
    private static final Pattern CLIENT = Pattern.compile("clientId=([^#\\]]*)");
    private static Report current = new Report();
    static volatile boolean seesResponses;

    public final Map<String, Map<String, Long>> symptoms = new TreeMap<>();
    public final Set<String> expected = new TreeSet<>();
    public final Map<String, Double> waits = new TreeMap<>();
    public final List<String> notes = new ArrayList<>();
    public double stallSeconds = 5;
    public String failure;
    private String expectation = "";

    static synchronized void symptom(String client, String symptom, long count) {
        if (count == 0 || client.equals(SETUP) || ORDINARY.matcher(symptom).matches()) return;
        if (symptom.matches(current.expectation)) current.expected.add(symptom);
        else current.symptoms.computeIfAbsent(symptom, it -> new TreeMap<>()).merge(client, count, Long::sum);
    }

    /** For the rest of the episode, symptoms that match are what any broker must cause. */
    static synchronized void expect(String pattern) {
        current.expectation += "|" + pattern;
    }

    /** In this episode, only a longer wait is a stall. */
    static synchronized void allowWaits(double seconds) {
        current.stallSeconds = seconds;
    }

    static synchronized void waited(String client, double seconds) {
        // The link decides how long a distant client waits.
        if (!client.startsWith("distant")) current.waits.merge(client, seconds, Math::max);
    }

    static synchronized void note(String format, Object... values) {
        current.notes.add(String.format(Locale.ROOT, format, values));
    }

    static synchronized void fail(String what, Throwable cause) {
        cause.printStackTrace();
        while (cause.getCause() != null) cause = cause.getCause();
        current.failure = (current.failure == null ? "" : current.failure + "; ") + what + ": " + cause;
    }

    /** Returns the report, and begins the next. */
    static synchronized Report take() {
        Report taken = current;
        current = new Report();
        return taken;
    }

    /** Counts the error codes of a response, and returns whether it has none. */
    static boolean response(String client, AbstractResponse response) {
        Set<Errors> errors = new HashSet<>(response.errorCounts().keySet());
        errors.remove(Errors.NONE);
        errors.forEach(error -> symptom(client, response.apiKey().name + " " + error, 1));
        return errors.isEmpty();
    }

    /** Replaces the logger to which Java's clients hand each response. That shows the errors that they retry. */
    @SuppressWarnings("unchecked")
    static void watchJavaClients() throws ReflectiveOperationException {
        InvocationHandler handler = (proxy, method, arguments) -> {
            if (method.getReturnType() == boolean.class) return !method.getName().equals("isTraceEnabled");
            if (arguments != null && arguments[0] instanceof String format) logged(format, arguments[arguments.length - 1]);
            return null;
        };
        Field loggers = LoggerFactory.getILoggerFactory().getClass().getDeclaredField("loggerMap");
        loggers.setAccessible(true);
        Object logger = Proxy.newProxyInstance(Report.class.getClassLoader(), new Class<?>[] {Logger.class}, handler);
        ((Map<String, Object>) loggers.get(LoggerFactory.getILoggerFactory())).put(NetworkClient.class.getName(), logger);
    }

    private static void logged(String format, Object values) {
        Matcher client = CLIENT.matcher(format);
        if (!client.find()) return;
        if (values instanceof Object[] all && all[all.length - 1] instanceof AbstractResponse response) {
            seesResponses = true;
            response(client.group(1), response);
        } else if (format.endsWith("Node {} disconnected.")) {
            symptom(client.group(1), CLOSED, 1);
        } else if (format.contains("Disconnecting from node") && format.contains("timeout")) {
            symptom(client.group(1), "request timed out", 1);
        }
    }
}
