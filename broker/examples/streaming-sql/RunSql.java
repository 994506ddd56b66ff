import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;

/** Runs a file of SQL statements, with a whole Flink cluster inside this process. */
public class RunSql {
    public static void main(String[] arguments) throws Exception {
        var flink = TableEnvironment.create(Configuration.fromMap(Map.of(
            // Each checkpoint commits the results since the last one, in a Kafka transaction.
            "execution.checkpointing.interval", "5 s",
            "parallelism.default", "1",
            "rest.bind-address", "127.0.0.1")));
        String script = Files.readString(Path.of(arguments[0]))
            .replace("${BOOTSTRAP_SERVERS}", System.getenv("BOOTSTRAP_SERVERS"))
            .replace("${PREFIX}", System.getenv("PREFIX"));
        for (String statement : script.split(";\n")) {
            flink.executeSql(statement).await();
        }
    }
}
