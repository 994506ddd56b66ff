import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;

/**
 * Asks one broker about share groups (KIP-932) and streams groups (KIP-1071), and prints a transcript.
 *
 * <pre>
 * build: javac -cp "$KAFKA_LIBS/*" -d OUTPUT *.java                (a JDK of 25 or later)
 * start: java -cp "OUTPUT:$KAFKA_LIBS/*" Queues HOST:PORT PREFIX [STORY ...]
 * </pre>
 *
 * Each line has a question, a tab and the answer. The answers leave out ids, addresses, the text of
 * error messages, and the epochs that depend on timing. The broker needs the settings that
 * broker/tests/acceptance/src/queues/oracle.rs lists. Each story has its own topics and groups, whose names
 * begin with PREFIX, so several stories run at once.
 */
public final class Queues {
    private static final int THREADS = 6;

    interface Plot {
        void play(Story story) throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        Map<String, Plot> plots = new TreeMap<>();
        List.of(Consumers.PLOTS, Sessions.PLOTS, ShareGroups.PLOTS, StreamsGroups.PLOTS).forEach(plots::putAll);
        // This story uses up the broker's share sessions, so it runs alone.
        Map<String, Plot> last = Map.of("session-limit", Sessions::limit);
        List<String> chosen = List.of(arguments).subList(2, arguments.length);
        Admin admin = Admin.create(Map.of("bootstrap.servers", arguments[0]));
        new Story("start", arguments[0], arguments[1], admin).awaitCoordinators();
        ExecutorService pool = Executors.newFixedThreadPool(THREADS);
        for (Map<String, Plot> stage : List.of(plots, last)) {
            List<Future<String>> transcripts = new ArrayList<>();
            stage.forEach((name, plot) -> {
                if (chosen.isEmpty() || chosen.contains(name)) {
                    transcripts.add(pool.submit(() -> new Story(name, arguments[0], arguments[1], admin).tell(plot)));
                }
            });
            for (Future<String> transcript : transcripts) {
                System.out.print(transcript.get());
            }
        }
        System.out.flush();
        // The threads of a client that has failed must not keep the process alive.
        Runtime.getRuntime().halt(0);
    }
}
