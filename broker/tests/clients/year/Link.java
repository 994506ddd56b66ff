import java.io.IOException;
import java.net.*;

/** A slow network before a broker's second listener. Each connection carries 30 KB every 100 ms, which is 300 KB/s. */
final class Link {
    private static final int WINDOW_BYTES = 30_000;
    private static final int DELAY_MS = 100;
    /** The kernel would otherwise buffer megabytes, and hide the slowness from the sender. */
    private static final int BUFFER_BYTES = 64 << 10;
    static volatile boolean isSlow;

    static void start(String host) throws IOException {
        ServerSocket listener = new ServerSocket();
        listener.setReceiveBufferSize(BUFFER_BYTES);
        listener.bind(new InetSocketAddress(host, Stage.settings.relayPort()), 1000);
        Stage.start(() -> {
            while (true) {
                Socket client = listener.accept();
                Stage.start(() -> {
                    try (client; Socket broker = new Socket()) {
                        broker.setReceiveBufferSize(BUFFER_BYTES);
                        broker.connect(new InetSocketAddress(host, Stage.settings.distantPort()));
                        Stage.start(() -> copy(client, broker));
                        copy(broker, client);
                    }
                });
            }
        });
    }

    private static void copy(Socket source, Socket target) throws Exception {
        try (target) {
            target.setTcpNoDelay(true);
            byte[] window = new byte[WINDOW_BYTES];
            for (int count; (count = source.getInputStream().read(window)) > 0; ) {
                if (isSlow) Thread.sleep(DELAY_MS);
                target.getOutputStream().write(window, 0, count);
            }
        }
    }
}
