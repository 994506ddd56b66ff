import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.Records;

/** The stories of ShareFetch and ShareAcknowledge, as raw requests. */
final class Sessions {
    static final Map<String, Queues.Plot> PLOTS = Map.of(
            "session-epochs", Sessions::epochs,
            "session-partitions", Sessions::partitions,
            "acknowledgements", Sessions::acknowledgements,
            "raw-renewal", Sessions::renewal,
            "record-locks", Sessions::locks,
            "ranges", Sessions::ranges,
            "redelivery", Sessions::redelivery,
            "disconnect", Sessions::disconnect);
    static final Uuid UNKNOWN = new Uuid(7, 7);
    private static final int GAP = 0, ACCEPT = 1, RELEASE = 2, REJECT = 3, RENEW = 4;

    /** An acknowledgement of the offsets from first to last, with one type or with one for each offset. */
    private record Ack(long first, long last, int... types) {
        List<Byte> bytes() {
            return java.util.Arrays.stream(types).mapToObj(type -> (byte) type).toList();
        }
    }

    /** A share session on a connection of its own. */
    private static final class Session {
        final Story story;
        final Wire wire;
        final String member;
        Uuid topic;
        int partition;
        int epoch;

        Session(Story story, Uuid topic, String member) throws Exception {
            this.story = story;
            this.topic = topic;
            this.member = member;
            wire = story.closeLater(new Wire(story.bootstrap));
        }

        /** Sends a ShareFetch with the next epoch, after `change` has edited it. */
        String fetch(Consumer<ShareFetchRequestData> change, Ack... acks) throws Exception {
            var wanted = new ShareFetchRequestData.FetchPartition().setPartitionIndex(partition);
            for (Ack ack : acks) {
                wanted.acknowledgementBatches().add(new ShareFetchRequestData.AcknowledgementBatch()
                        .setFirstOffset(ack.first).setLastOffset(ack.last).setAcknowledgeTypes(ack.bytes()));
            }
            var fetchTopic = new ShareFetchRequestData.FetchTopic().setTopicId(topic);
            fetchTopic.partitions().add(wanted);
            var request = new ShareFetchRequestData().setGroupId(story.name).setMemberId(member).setShareSessionEpoch(epoch)
                    .setMaxWaitMs(300).setMinBytes(1).setMaxBytes(1 << 20).setMaxRecords(500).setBatchSize(500);
            request.topics().add(fetchTopic);
            change.accept(request);
            ShareFetchResponseData response = wire.call(request);
            if (response.errorCode() != 0) {
                return name(response.errorCode());
            }
            epoch = request.shareSessionEpoch() + 1;
            List<String> parts = new ArrayList<>();
            response.responses().forEach(it -> it.partitions().forEach(data -> parts.add(describe(data))));
            return "lock " + response.acquisitionLockTimeoutMs() + " " + parts.stream().sorted().toList();
        }

        String fetch(Ack... acks) throws Exception {
            return fetch(request -> { }, acks);
        }

        /** Fetches until records come. */
        String take(Consumer<ShareFetchRequestData> change) throws Exception {
            return Story.settled(() -> fetch(change), answer -> answer.contains("acquired"));
        }

        String take() throws Exception {
            return take(request -> { });
        }

        String acknowledge(Consumer<ShareAcknowledgeRequestData> change, Ack... acks) throws Exception {
            var wanted = new ShareAcknowledgeRequestData.AcknowledgePartition().setPartitionIndex(partition);
            for (Ack ack : acks) {
                wanted.acknowledgementBatches().add(new ShareAcknowledgeRequestData.AcknowledgementBatch()
                        .setFirstOffset(ack.first).setLastOffset(ack.last).setAcknowledgeTypes(ack.bytes()));
            }
            var ackTopic = new ShareAcknowledgeRequestData.AcknowledgeTopic().setTopicId(topic);
            ackTopic.partitions().add(wanted);
            var request = new ShareAcknowledgeRequestData().setGroupId(story.name).setMemberId(member).setShareSessionEpoch(epoch);
            request.topics().add(ackTopic);
            change.accept(request);
            ShareAcknowledgeResponseData response = wire.call(request);
            if (response.errorCode() != 0) {
                return name(response.errorCode());
            }
            epoch = request.shareSessionEpoch() + 1;
            return "lock " + response.acquisitionLockTimeoutMs() + " "
                    + response.responses().stream().flatMap(it -> it.partitions().stream()).map(it -> name(it.errorCode())).toList();
        }

        String acknowledge(Ack... acks) throws Exception {
            return acknowledge(request -> { }, acks);
        }
    }

    private static String name(short code) {
        return Errors.forCode(code).name();
    }

    private static String describe(ShareFetchResponseData.PartitionData data) {
        String text = "partition " + data.partitionIndex() + " " + name(data.errorCode()) + " ack " + name(data.acknowledgeErrorCode());
        if (data.acquiredRecords().isEmpty()) {
            return text;
        }
        List<String> batches = new ArrayList<>();
        ((Records) data.records()).batches().forEach(batch -> batches.add(batch.baseOffset() + "-" + batch.lastOffset()));
        // An application cannot see where a broker splits ranges with the same delivery count, so they are joined.
        List<ShareFetchResponseData.AcquiredRecords> ranges = new ArrayList<>();
        for (var range : data.acquiredRecords()) {
            var last = ranges.isEmpty() ? null : ranges.get(ranges.size() - 1);
            if (last != null && last.lastOffset() + 1 == range.firstOffset() && last.deliveryCount() == range.deliveryCount()) {
                last.setLastOffset(range.lastOffset());
            } else {
                ranges.add(range);
            }
        }
        return text + " batches " + batches + " acquired "
                + ranges.stream().map(it -> it.firstOffset() + "-" + it.lastOffset() + "x" + it.deliveryCount()).toList();
    }

    /** Creates a queue with these batches, joins its group, and returns a session that is not open yet. */
    private static Session queue(Story story, int[] batches, String... settings) throws Exception {
        Uuid topic = story.createQueue(settings);
        story.write(batches);
        new ShareGroups.Member(story, story.name, "one").join(1, story.name);
        return new Session(story, topic, "one");
    }

    private static void epochs(Story story) throws Exception {
        Session session = queue(story, new int[] {3});
        Ack ack = new Ack(0, 0, ACCEPT);
        story.say("fetch without a session", session.fetch(it -> it.setShareSessionEpoch(1)));
        story.say("close without a session", session.fetch(it -> it.setShareSessionEpoch(-1)));
        story.say("acknowledge without a session", session.acknowledge(it -> it.setShareSessionEpoch(1), ack));
        story.say("close by acknowledge without a session", session.acknowledge(it -> it.setShareSessionEpoch(-1), ack));
        story.say("acknowledge with epoch 0", session.acknowledge(ack));
        story.say("open with acknowledgements", session.fetch(ack));
        story.say("no group id", session.fetch(it -> it.setGroupId(null)));
        story.say("no member id", session.fetch(it -> it.setMemberId(null)));
        story.say("an empty member id", session.fetch(it -> it.setMemberId("")));
        story.say("a long member id", session.fetch(it -> it.setMemberId("m".repeat(37))));
        story.say("acknowledge without a group id", session.acknowledge(it -> it.setGroupId(null).setShareSessionEpoch(1), ack));
        story.say("acknowledge without a member id", session.acknowledge(it -> it.setMemberId(null).setShareSessionEpoch(1), ack));
        story.say("open", session.take());
        story.say("the next epoch", session.fetch());
        story.say("an epoch again", session.fetch(it -> it.setShareSessionEpoch(session.epoch - 1)));
        story.say("an epoch is skipped", session.fetch(it -> it.setShareSessionEpoch(session.epoch + 1)));
        story.say("epoch -2", session.fetch(it -> it.setShareSessionEpoch(-2)));
        story.say("acknowledge with a wrong epoch", session.acknowledge(it -> it.setShareSessionEpoch(99), ack));
        story.say("the session has survived", session.acknowledge(ack));
        story.say("open again", session.fetch(it -> it.setShareSessionEpoch(0)));
        story.say("the new session holds the old records", session.acknowledge(new Ack(1, 1, ACCEPT)));
        story.say("close", session.fetch(it -> it.setShareSessionEpoch(-1)));
        story.say("fetch after the close", session.fetch(it -> it.setShareSessionEpoch(2)));
        story.say("the close has released the rest", new Session(story, session.topic, "two").take());
    }

    private static void partitions(Story story) throws Exception {
        Session session = queue(story, new int[] {2});
        story.say("open", session.take());
        story.write(2);
        story.say("the session remembers its partition", session.take(it -> it.topics().clear()));
        story.say("an idle partition is left out", session.fetch(it -> it.topics().clear()));
        story.write(2);
        var forgotten = new ShareFetchRequestData.ForgottenTopic().setTopicId(session.topic).setPartitions(List.of(0));
        story.say("forget the partition", session.fetch(it -> it.setForgottenTopicsData(List.of(forgotten)).topics().clear()));
        story.say("acknowledge a forgotten partition", session.acknowledge(new Ack(0, 3, ACCEPT)));
        story.say("add it again", session.take());

        story.say("an unknown topic", new Session(story, UNKNOWN, "two").fetch());
        Session beyond = new Session(story, session.topic, "three");
        beyond.partition = 5;
        story.say("an unknown partition", beyond.fetch());
        story.say("acknowledge an unknown partition", beyond.acknowledge(new Ack(0, 0, ACCEPT)));
        beyond.topic = UNKNOWN;
        story.say("acknowledge an unknown topic", beyond.acknowledge(new Ack(0, 0, ACCEPT)));
        Session stranger = new Session(story, story.createTopic(story.name + "-other", 1), "four");
        story.say("a topic to which the group has not subscribed", stranger.fetch(it -> it.setMaxWaitMs(10_000)));
        story.admin.deleteTopics(List.of(story.name)).all().get();
        Story.await("the deletion", () -> !story.admin.listTopics().names().get().contains(story.name));
        story.say("a deleted topic in the session", session.fetch(it -> it.topics().clear()));
    }

    private static void acknowledgements(Story story) throws Exception {
        Session session = queue(story, new int[] {10, 10}, "share.record.lock.duration.ms=60000");
        story.say("take the first batch", session.take(it -> it.setMaxRecords(10)));
        story.say("first after last", session.acknowledge(new Ack(3, 2, ACCEPT)));
        story.say("overlapping", session.acknowledge(new Ack(0, 3, ACCEPT), new Ack(2, 4, ACCEPT)));
        story.say("descending", session.acknowledge(new Ack(4, 5, ACCEPT), new Ack(0, 1, ACCEPT)));
        story.say("no type", session.acknowledge(new Ack(0, 1)));
        story.say("too few types", session.acknowledge(new Ack(0, 2, ACCEPT, ACCEPT)));
        story.say("type 5", session.acknowledge(new Ack(0, 0, 5)));
        story.say("type -1", session.acknowledge(new Ack(0, 0, -1)));
        story.say("a bad acknowledgement in a fetch", session.fetch(it -> it.setMaxRecords(0).setMaxWaitMs(0), new Ack(3, 2, ACCEPT)));
        story.say("records that were never fetched", session.acknowledge(new Ack(12, 13, ACCEPT)));
        story.say("partly never fetched", session.acknowledge(new Ack(8, 12, ACCEPT)));
        Session other = new Session(story, session.topic, "two");
        story.say("another member takes the second batch", other.take());
        story.say("another member's records", session.acknowledge(new Ack(10, 19, ACCEPT)));
        story.say("own and another member's records", session.acknowledge(new Ack(0, 1, ACCEPT), new Ack(10, 11, ACCEPT)));
        story.say("each type", session.acknowledge(new Ack(0, 4, ACCEPT, GAP, RELEASE, REJECT, ACCEPT)));
        story.sayLag("after each type", 16);
        story.say("below the start offset", session.acknowledge(new Ack(0, 1, ACCEPT)));
        story.say("a released record", session.acknowledge(new Ack(2, 2, ACCEPT)));
        story.say("an accepted record", session.acknowledge(new Ack(4, 4, ACCEPT)));
        story.say("no acknowledgement", session.acknowledge());
        story.say("acknowledge in a fetch", session.fetch(it -> it.setMaxWaitMs(10_000), new Ack(5, 9, ACCEPT)));
        story.say("acknowledge and close", session.acknowledge(it -> it.setShareSessionEpoch(-1), new Ack(2, 2, ACCEPT)));
        story.sayLag("at the end", 10);
    }

    private static void renewal(Story story) throws Exception {
        Session session = queue(story, new int[] {4}, "share.record.lock.duration.ms=60000");
        Ack renew = new Ack(0, 3, RENEW);
        story.say("take", session.take());
        story.say("without IsRenewAck", session.acknowledge(renew));
        story.say("with IsRenewAck", session.acknowledge(it -> it.setIsRenewAck(true), renew));
        story.say("in a fetch that asks for records", session.fetch(it -> it.setIsRenewAck(true), renew));
        story.write(1);
        story.say("in a fetch", session.fetch(it -> it.setIsRenewAck(true).setMaxWaitMs(0).setMinBytes(0).setMaxBytes(0).setMaxRecords(0), renew));
        story.say("renew and accept", session.acknowledge(it -> it.setIsRenewAck(true), new Ack(0, 1, RENEW, ACCEPT)));
        story.say("renew an accepted record", session.acknowledge(it -> it.setIsRenewAck(true), new Ack(1, 1, RENEW)));
        story.configure(story.name, "share.renew.acknowledge.enable=false");
        story.say("switched off", Story.settled(() -> session.acknowledge(it -> it.setIsRenewAck(true), new Ack(0, 0, RENEW)), it -> !it.contains("NONE")));
    }

    private static void locks(Story story) throws Exception {
        Session session = queue(story, new int[] {60, 60, 60, 60}, "share.partition.max.record.locks=100");
        story.say("up to the limit of 100", session.take());
        story.say("at the limit", session.fetch());
        story.say("accept the second batch", session.acknowledge(new Ack(60, 119, ACCEPT)));
        story.say("the first batch still holds the window", session.fetch());
        story.say("accept the first batch", session.acknowledge(new Ack(0, 59, ACCEPT)));
        story.say("record_limit stops at the limit", session.take(it -> it.setShareAcquireMode((byte) 1)));
    }

    private static void ranges(Story story) throws Exception {
        Session session = queue(story, new int[] {4, 4, 4, 4, 4, 4, 4, 4});
        story.say("MaxBytes 1", session.take(it -> it.setMaxBytes(1)));
        story.say("MaxRecords 5", session.take(it -> it.setMaxRecords(5)));
        story.say("MaxRecords 5 and record_limit", session.take(it -> it.setMaxRecords(5).setShareAcquireMode((byte) 1)));
        story.say("MaxRecords 2 and record_limit", session.take(it -> it.setMaxRecords(2).setShareAcquireMode((byte) 1)));
        story.say("BatchSize 4", session.take(it -> it.setBatchSize(4)));
        story.say("release some", session.acknowledge(new Ack(1, 2, RELEASE), new Ack(4, 11, RELEASE)));
        story.say("the released records", session.take());
    }

    /** Kafka delivers fewer records at once as they near the delivery limit, to single out a record that kills workers. */
    private static void redelivery(Story story) throws Exception {
        Session session = queue(story, new int[] {8});
        for (int round = 1; round <= 6; round++) {
            String answer = session.take();
            story.say("fetch " + round + " is released", answer);
            var range = java.util.regex.Pattern.compile("(\\d+)-(\\d+)x").matcher(answer);
            session.acknowledge(range.results()
                    .map(it -> new Ack(Long.parseLong(it.group(1)), Long.parseLong(it.group(2)), RELEASE)).toArray(Ack[]::new));
        }
    }

    private static void disconnect(Story story) throws Exception {
        Session session = queue(story, new int[] {3}, "share.record.lock.duration.ms=60000");
        story.say("take", session.take());
        session.wire.close();
        story.say("another member, after the connection has closed", new Session(story, session.topic, "two").take());
        story.say("the old session on a new connection", new Session(story, session.topic, "one").fetch(it -> it.setShareSessionEpoch(session.epoch)));
    }

    static void limit(Story story) throws Exception {
        Uuid topic = queue(story, new int[] {1}).topic;
        String answer = "";
        for (int member = 0; member < 200 && !answer.startsWith("SHARE"); member++) {
            answer = new Session(story, topic, "member-" + member).fetch(it -> it.setMaxWaitMs(0));
        }
        story.say("one session too many", answer);
    }
}
