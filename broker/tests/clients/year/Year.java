import java.io.*;
import java.util.*;
import java.util.concurrent.TimeUnit;

/** The clients of `cargo acceptance year`. `acceptance/src/year/stage.rs` describes the input and the output. */
public final class Year extends Stage {
    private static Flow steady;

    /** The arguments are the command of `python/year.py`. */
    public static void main(String[] arguments) throws Exception {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        System.setProperty("org.slf4j.simpleLogger.showDateTime", "true");
        Report.watchJavaClients();
        python = List.of(arguments);
        settings = JSON.readValue(INPUT.readLine(), Settings.class);
        play(Year::begin);
        for (String name; (name = INPUT.readLine()) != null; ) play(episode(name));
        Runtime.getRuntime().halt(0);
    }

    private static Step episode(String name) {
        return switch (name) {
            case "backfill" -> Writers::backfill;
            case "history" -> Writers::history;
            case "new-topics" -> Writers::newTopics;
            case "tiny" -> Writers::tiny;
            case "recompression" -> Writers::recompression;
            case "distant" -> Writers::distant;
            case "burst" -> Writers::burst;
            case "transactions" -> Writers::transactions;
            case "huge" -> Writers::huge;
            case "cold-fetches" -> Readers::coldFetches;
            case "slow-consumer" -> Readers::slowConsumer;
            case "stuck-consumers" -> Readers::stuckConsumers;
            case "move" -> Operator::move;
            case "routine" -> Operator::routine;
            case "restart" -> Operator::rollingRestart;
            case "topics" -> Operator::topics;
            case "producers" -> Leftovers::producers;
            case "leftovers" -> Leftovers::groupsAndIds;
            default -> throw new IllegalArgumentException(name);
        };
    }

    /** Makes the cluster create its internal topics, and starts the application that runs beside all episodes. */
    private static void begin() throws Exception {
        setup = admin(Report.SETUP);
        for (String broker : brokers()) Link.start(broker.split(":")[0]);
        steady = new Flow(lastingTopic("steady", 6, ""));
        steady.write(Client.JAVA.transactional("first"), Load.of(1, 100));
        steady.awaitWriters();
        steady.write(Client.JAVA.named("steady producer"), Load.endless(50, 200));
        steady.follow(Client.JAVA.named("steady consumer").with("group.id=" + steady.topic));
        steady.catchUp();
        // These calls succeed once all coordinators have loaded.
        until("groups are listed", () -> succeeds(setup.listGroups().all()));
        until("transactions are listed", () -> succeeds(Leftovers.openTransactions(setup)));
        require(Report.seesResponses, "Java's client does not log its responses");
    }

    private static void play(Step episode) throws IOException {
        // Ringlog gives this error if another shard answers late, which a busy machine can cause.
        if (settings.isQuick()) Report.expect("Fetch REPLICA_NOT_AVAILABLE|Broker: Replica not available");
        attempt("the episode", () -> start(() -> {
            attempt("the episode", episode);
            attempt("the steady application", () -> steady.catchUp());
            cleanUp();
        }).get(settings.episodeSeconds(), TimeUnit.SECONDS));
        OUTPUT.println(JSON.writeValueAsString(Report.take()));
    }
}
