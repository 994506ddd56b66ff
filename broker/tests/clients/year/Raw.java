import java.io.*;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.*;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.message.ProduceRequestData;
import org.apache.kafka.common.message.ProduceRequestData.*;
import org.apache.kafka.common.record.internal.*;
import org.apache.kafka.common.requests.*;

/** A connection that pipelines requests. It stands for more clients than one machine could run. */
final class Raw implements AutoCloseable {
    private final String name;
    private final Socket socket;
    private final DataInputStream input;
    private final OutputStream output;
    private final Queue<RequestHeader> inFlight = new ArrayDeque<>();
    private int correlationId;

    Raw(String name, String address) throws IOException {
        this.name = name;
        socket = new Socket(address.split(":")[0], Integer.parseInt(address.split(":")[1]));
        socket.setSoTimeout(Stage.WAIT_SECONDS * 1000);
        socket.setTcpNoDelay(true);
        input = new DataInputStream(new BufferedInputStream(socket.getInputStream()));
        output = new BufferedOutputStream(socket.getOutputStream());
    }

    /** A producer's first request, with one record for each partition. The id -1 means that it is not idempotent. */
    static ProduceRequest produce(String topic, int partitions, long producerId, int bytes) {
        var record = new SimpleRecord(System.currentTimeMillis(), new byte[bytes]);
        var batch = producerId < 0 ? MemoryRecords.withRecords(Compression.NONE, record)
                : MemoryRecords.withIdempotentRecords(Compression.NONE, producerId, (short) 0, 0, record);
        var data = new ProduceRequestData().setAcks((short) -1).setTimeoutMs(30_000);
        var batches = Stage.numbered(partitions, index -> new PartitionProduceData().setIndex(index).setRecords(batch));
        data.topicData().add(new TopicProduceData().setName(topic).setPartitionData(batches));
        return new ProduceRequest(data, (short) 9);
    }

    Raw send(AbstractRequest request) throws IOException {
        return send(List.of(request));
    }

    Raw send(List<AbstractRequest> requests) throws IOException {
        for (AbstractRequest request : requests) {
            RequestHeader header = new RequestHeader(request.apiKey(), request.version(), name, ++correlationId);
            inFlight.add(header);
            ByteBuffer body = request.serializeWithHeader(header);
            output.write(ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body).array());
        }
        output.flush();
        return this;
    }

    /** Reads the next response, and reports its errors. Returns it only if it has none. */
    Optional<AbstractResponse> receive() throws IOException {
        double began = Stage.now();
        byte[] bytes = new byte[input.readInt()];
        input.readFully(bytes);
        Report.waited(name, Stage.now() - began);
        return Optional.of(AbstractResponse.parseResponse(ByteBuffer.wrap(bytes), inFlight.remove())).filter(it -> Report.response(name, it));
    }

    boolean succeeds() throws IOException {
        return receive().isPresent();
    }

    @Override
    public void close() throws IOException {
        socket.close();
    }
}
