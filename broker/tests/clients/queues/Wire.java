import com.fasterxml.jackson.databind.JsonNode;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;

/** A connection that sends any request in its newest stable version, without a client's checks and retries. */
final class Wire implements AutoCloseable {
    private final Socket socket;
    private int correlationId;

    Wire(String address) throws IOException {
        socket = new Socket(address.split(":")[0], Integer.parseInt(address.split(":")[1]));
        socket.setSoTimeout((int) Story.WAIT_MS);
        socket.setTcpNoDelay(true);
    }

    @SuppressWarnings("unchecked")
    <T extends ApiMessage> T call(ApiMessage request) throws IOException {
        short version = version(request);
        RequestHeader header = new RequestHeader(ApiKeys.forId(request.apiKey()), version, "raw", ++correlationId);
        ByteBuffer body = RequestUtils.serialize(header.data(), header.headerVersion(), request, version);
        socket.getOutputStream().write(ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body).array());
        DataInputStream input = new DataInputStream(socket.getInputStream());
        byte[] response = new byte[input.readInt()];
        input.readFully(response);
        return (T) AbstractResponse.parseResponse(ByteBuffer.wrap(response), header).data();
    }

    /** A message as JSON, by the converter that Kafka generates for each message. */
    static JsonNode json(ApiMessage message) {
        try {
            return (JsonNode) Class.forName(message.getClass().getName() + "JsonConverter")
                    .getMethod("write", message.getClass(), short.class).invoke(null, message, version(message));
        } catch (ReflectiveOperationException failure) {
            throw new IllegalStateException(failure);
        }
    }

    /** The newest version that both brokers serve. Ringlog lacks those that are new in Kafka 4.4. */
    private static short version(ApiMessage message) {
        ApiKeys api = ApiKeys.forId(message.apiKey());
        return switch (api) {
            case STREAMS_GROUP_HEARTBEAT, STREAMS_GROUP_DESCRIBE -> 0;
            case DELETE_GROUPS -> 2;
            default -> api.latestVersion(false);
        };
    }

    @Override
    public void close() throws IOException {
        socket.close();
    }
}
