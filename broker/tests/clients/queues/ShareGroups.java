import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.ApiMessage;

/** The stories of share groups in the group coordinator and in the share coordinator, as raw requests. */
final class ShareGroups {
    static final Map<String, Queues.Plot> PLOTS = Map.of(
            "share-heartbeats", ShareGroups::heartbeats,
            "share-offsets", ShareGroups::offsets,
            "share-state", ShareGroups::state,
            "share-settings", ShareGroups::settings,
            "group-types", ShareGroups::types,
            "share-tool", ShareGroups::forTool);

    /** A member of a share group. */
    static final class Member {
        final Story story;
        final String group;
        final String id;
        int epoch;
        int partitions;

        Member(Story story, String group, String id) {
            this.story = story;
            this.group = group;
            this.id = id;
        }

        ShareGroupHeartbeatRequestData request(int memberEpoch, String... topics) {
            return new ShareGroupHeartbeatRequestData().setGroupId(group).setMemberId(id).setMemberEpoch(memberEpoch)
                    .setSubscribedTopicNames(topics.length == 0 ? null : List.of(topics));
        }

        /** Subscribes, and sends heartbeats until it has this many partitions. Returns the last response. */
        ShareGroupHeartbeatResponseData join(int expected, String... topics) throws Exception {
            return Story.settled(() -> {
                ShareGroupHeartbeatResponseData response = story.call(request(epoch, topics));
                epoch = response.errorCode() == 0 ? response.memberEpoch() : epoch;
                if (response.assignment() != null) {
                    partitions = response.assignment().topicPartitions().stream().mapToInt(it -> it.partitions().size()).sum();
                }
                return response;
            }, response -> partitions == expected);
        }
    }

    static ApiMessage describe(String... groups) {
        return new ShareGroupDescribeRequestData().setGroupIds(List.of(groups)).setIncludeAuthorizedOperations(true);
    }

    static ApiMessage delete(String group) {
        return new DeleteGroupsRequestData().setGroupsNames(List.of(group));
    }

    private static void heartbeats(Story story) throws Exception {
        String name = story.name;
        story.createTopic(name, 2);
        Member one = new Member(story, name, "one");
        story.ask("an empty group id", one.request(0, name).setGroupId(""));
        story.ask("an empty member id", one.request(0, name).setMemberId(""));
        story.ask("an empty rack", one.request(0, name).setRackId(""));
        story.ask("join without topics", one.request(0));
        story.ask("join with no topic", one.request(0).setSubscribedTopicNames(List.of()));
        story.ask("epoch -2", one.request(-2));
        story.ask("an unknown group", one.request(1));
        story.ask("leave an unknown group", one.request(-1));
        story.ask("describe an unknown group", describe(name, ""));
        story.ask("join", one.request(0, name).setRackId("rack"));
        story.say("the assignment", one.join(2, name));
        story.ask("nothing new", one.request(one.epoch));
        story.ask("described", describe(name));
        story.ask("an epoch from the future", one.request(one.epoch + 5));
        story.ask("an unknown member", one.request(one.epoch).setMemberId("nobody"));
        story.ask("an unknown member leaves", one.request(-1).setMemberId("nobody"));
        int first = one.epoch;
        story.say("subscribe to a missing topic too", one.join(2, name, name + "-late"));
        story.createTopic(name + "-late", 1);
        story.say("the topic is created", one.join(3, name, name + "-late"));
        story.admin.createPartitions(Map.of(name, org.apache.kafka.clients.admin.NewPartitions.increaseTo(3))).all().get();
        story.say("a partition is added", one.join(4, name, name + "-late"));
        story.ask("a stale epoch", one.request(first));
        story.admin.deleteTopics(List.of(name + "-late")).all().get();
        story.say("the topic is deleted", one.join(3, name, name + "-late"));
        Member two = new Member(story, name, "two"), three = new Member(story, name, "three");
        story.call(two.request(0, name));
        story.call(three.request(0, name));
        List.of(one, two, three).forEach(it -> story.attempt("partitions of member " + it.id + " of three", () -> {
            it.join(1, name);
            return it.partitions;
        }));
        story.ask("a member too many", new Member(story, name, "four").request(0, name));
        story.ask("delete the group with members", delete(name));
        List.of(one, two, three).forEach(it -> story.ask("member " + it.id + " leaves", it.request(-1)));
        story.ask("described without members", describe(name));
        story.ask("delete the group", delete(name));
        story.ask("delete it again", delete(name));
    }

    private static ApiMessage describeOffsets(String group, String topic, Integer... partitions) {
        var wanted = new DescribeShareGroupOffsetsRequestData.DescribeShareGroupOffsetsRequestTopic()
                .setTopicName(topic).setPartitions(List.of(partitions));
        return new DescribeShareGroupOffsetsRequestData().setGroups(List.of(
                new DescribeShareGroupOffsetsRequestData.DescribeShareGroupOffsetsRequestGroup()
                        .setGroupId(group).setTopics(topic == null ? null : List.of(wanted))));
    }

    private static ApiMessage alterOffset(String group, String topic, int partition, long offset) {
        var request = new AlterShareGroupOffsetsRequestData().setGroupId(group);
        request.topics().add(new AlterShareGroupOffsetsRequestData.AlterShareGroupOffsetsRequestTopic().setTopicName(topic)
                .setPartitions(List.of(new AlterShareGroupOffsetsRequestData.AlterShareGroupOffsetsRequestPartition()
                        .setPartitionIndex(partition).setStartOffset(offset))));
        return request;
    }

    private static ApiMessage deleteOffsets(String group, String topic) {
        return new DeleteShareGroupOffsetsRequestData().setGroupId(group).setTopics(List.of(
                new DeleteShareGroupOffsetsRequestData.DeleteShareGroupOffsetsRequestTopic().setTopicName(topic)));
    }

    private static void offsets(Story story) throws Exception {
        String name = story.name;
        story.createTopic(name, 2);
        story.createTopic(name + "-other", 1);
        story.write(5);
        story.ask("describe an unknown group", describeOffsets(name, name, 0));
        story.ask("describe all of an unknown group", describeOffsets(name, null));
        story.ask("delete in an unknown group", deleteOffsets(name, name));
        story.ask("alter with an empty group id", alterOffset("", name, 0, 1));
        story.ask("delete with an empty group id", deleteOffsets("", name));
        story.ask("alter an unknown group", alterOffset(name, name, 0, 2));
        story.ask("the group that this has made", describe(name));
        story.ask("describe both partitions", describeOffsets(name, name, 0, 1));
        story.ask("describe all", describeOffsets(name, null));
        story.ask("describe an unknown topic", describeOffsets(name, name + "-missing", 0));
        story.ask("describe an unknown partition", describeOffsets(name, name, 9));
        story.ask("alter an unknown topic", alterOffset(name, name + "-missing", 0, 1));
        story.ask("alter an unknown partition", alterOffset(name, name, 9, 1));
        story.ask("alter beyond the end", alterOffset(name, name, 0, 99));
        story.ask("describe beyond the end", describeOffsets(name, name, 0));
        story.ask("delete an unknown topic", deleteOffsets(name, name + "-missing"));
        story.ask("delete a topic without offsets", deleteOffsets(name, name + "-other"));
        Member member = new Member(story, name, "one");
        member.join(2, name);
        story.ask("alter with a member", alterOffset(name, name, 0, 1));
        story.ask("delete with a member", deleteOffsets(name, name));
        story.call(member.request(-1));
        story.ask("delete", deleteOffsets(name, name));
        story.ask("describe all after the deletion", describeOffsets(name, null));
    }

    /** The requests that brokers send to the share coordinator, for partition `index` of a topic. */
    private record State(String group, Uuid topic, int index) {
        ApiMessage initialize(int stateEpoch, long start) {
            var partition = new InitializeShareGroupStateRequestData.PartitionData().setPartition(index).setStateEpoch(stateEpoch).setStartOffset(start);
            return new InitializeShareGroupStateRequestData().setGroupId(group).setTopics(List.of(
                    new InitializeShareGroupStateRequestData.InitializeStateData().setTopicId(topic).setPartitions(List.of(partition))));
        }

        ApiMessage read(int leaderEpoch) {
            var partition = new ReadShareGroupStateRequestData.PartitionData().setPartition(index).setLeaderEpoch(leaderEpoch);
            return new ReadShareGroupStateRequestData().setGroupId(group).setTopics(List.of(
                    new ReadShareGroupStateRequestData.ReadStateData().setTopicId(topic).setPartitions(List.of(partition))));
        }

        /** Each batch is its first offset, last offset, delivery state and delivery count. */
        ApiMessage write(int stateEpoch, int leaderEpoch, long start, int[]... batches) {
            var partition = new WriteShareGroupStateRequestData.PartitionData().setPartition(index).setStateEpoch(stateEpoch)
                    .setLeaderEpoch(leaderEpoch).setStartOffset(start).setDeliveryCompleteCount(batches.length);
            for (int[] batch : batches) {
                partition.stateBatches().add(new WriteShareGroupStateRequestData.StateBatch().setFirstOffset(batch[0])
                        .setLastOffset(batch[1]).setDeliveryState((byte) batch[2]).setDeliveryCount((short) batch[3]));
            }
            return new WriteShareGroupStateRequestData().setGroupId(group).setTopics(List.of(
                    new WriteShareGroupStateRequestData.WriteStateData().setTopicId(topic).setPartitions(List.of(partition))));
        }

        ApiMessage summary() {
            var partition = new ReadShareGroupStateSummaryRequestData.PartitionData().setPartition(index);
            return new ReadShareGroupStateSummaryRequestData().setGroupId(group).setTopics(List.of(
                    new ReadShareGroupStateSummaryRequestData.ReadStateSummaryData().setTopicId(topic).setPartitions(List.of(partition))));
        }

        ApiMessage delete() {
            var partition = new DeleteShareGroupStateRequestData.PartitionData().setPartition(index);
            return new DeleteShareGroupStateRequestData().setGroupId(group).setTopics(List.of(
                    new DeleteShareGroupStateRequestData.DeleteStateData().setTopicId(topic).setPartitions(List.of(partition))));
        }
    }

    private static void state(Story story) throws Exception {
        State state = new State(story.name, story.createTopic(story.name, 1), 0);
        story.ask("find with a malformed key", new FindCoordinatorRequestData().setKeyType((byte) 2).setCoordinatorKeys(List.of("nonsense")));
        story.ask("read before the initialization", state.read(0));
        story.ask("write before the initialization", state.write(0, 0, 0));
        story.ask("summary before the initialization", state.summary());
        story.ask("delete before the initialization", state.delete());
        story.ask("initialize", state.initialize(5, 10));
        story.ask("initialize with an old state epoch", state.initialize(4, 0));
        story.ask("read", state.read(3));
        story.ask("read with an old leader epoch", state.read(2));
        story.ask("write with an old leader epoch", state.write(5, 2, 10));
        story.ask("write with an old state epoch", state.write(4, 3, 10));
        story.ask("write", state.write(5, 3, 10, new int[] {10, 19, 0, 1}, new int[] {20, 29, 2, 1}));
        story.ask("write over it", state.write(5, 3, 12, new int[] {14, 15, 2, 2}, new int[] {18, 19, 4, 1}));
        story.ask("read the merged batches", state.read(3));
        story.ask("summary", state.summary());
        Map<String, State> wrong = new java.util.TreeMap<>(Map.of(
                "an unknown topic", new State(story.name, Sessions.UNKNOWN, 0),
                "an unknown partition", new State(story.name, state.topic, 3),
                "a negative partition", new State(story.name, state.topic, -1),
                "an empty group id", new State("", state.topic, 0)));
        wrong.forEach((what, it) -> {
            story.ask("initialize " + what, it.initialize(1, 0));
            story.ask("read " + what, it.read(0));
            story.ask("write " + what, it.write(1, 0, 0));
            story.ask("summary of " + what, it.summary());
            story.ask("delete " + what, it.delete());
        });
        story.ask("delete", state.delete());
        story.ask("summary after the deletion", state.summary());
    }

    private static void settings(Story story) {
        for (String setting : List.of("share.auto.offset.reset=none", "share.auto.offset.reset=by_duration:-PT1H",
                "share.auto.offset.reset=by_duration:P1DT2H", "share.isolation.level=serializable", "share.record.lock.duration.ms=999",
                "share.record.lock.duration.ms=60001", "share.delivery.count.limit=1", "share.delivery.count.limit=11",
                "share.partition.max.record.locks=99", "share.partition.max.record.locks=4001", "share.session.timeout.ms=1000",
                "share.heartbeat.interval.ms=15001", "share.renew.acknowledge.enable=perhaps", "share.nonsense=1",
                "streams.num.standby.replicas=2", "streams.num.standby.replicas=3", "streams.session.timeout.ms=1000",
                "streams.initial.rebalance.delay.ms=-1")) {
            story.attempt(setting, () -> {
                story.configure(story.name, setting);
                return null;
            });
        }
    }

    /** Sends the requests of each protocol to a group of each other protocol. */
    private static void types(Story story) throws Exception {
        String topic = story.name;
        story.createTopic(topic, 1);
        for (String type : List.of("share", "streams", "consumer", "offsets-only")) {
            String group = topic + "-" + type;
            var consumer = new ConsumerGroupHeartbeatRequestData().setGroupId(group).setMemberId("one").setRebalanceTimeoutMs(600_000)
                    .setSubscribedTopicNames(List.of(topic)).setTopicPartitions(List.of());
            var classic = new JoinGroupRequestData().setGroupId(group).setProtocolType("consumer").setSessionTimeoutMs(10_000).setRebalanceTimeoutMs(10_000);
            classic.protocols().add(new JoinGroupRequestData.JoinGroupRequestProtocol().setName("range"));
            Map<String, ApiMessage> joins = new java.util.TreeMap<>(Map.of("consumer", consumer,
                    "share", new Member(story, group, "one").request(0, topic),
                    "streams", new StreamsGroups.Member(story, group, "one").joining(StreamsGroups.reading(topic))));
            var offset = Map.of(story.partition(), new OffsetAndMetadata(0));
            if (joins.containsKey(type)) {
                story.call(joins.remove(type));
            } else {
                story.admin.alterConsumerGroupOffsets(group, offset).all().get();
                joins.remove("consumer");
            }
            ListGroupsResponseData listed = story.call(new ListGroupsRequestData());
            story.say(type + " is listed", listed.groups().stream().filter(it -> it.groupId().equals(group))
                    .map(it -> it.groupType() + " " + it.protocolType()).toList());
            Map<String, ApiMessage> requests = new java.util.LinkedHashMap<>();
            requests.put("DescribeGroups", new DescribeGroupsRequestData().setGroups(List.of(group)));
            requests.put("ConsumerGroupDescribe", new ConsumerGroupDescribeRequestData().setGroupIds(List.of(group)));
            requests.put("ShareGroupDescribe", describe(group));
            requests.put("StreamsGroupDescribe", StreamsGroups.describe(group));
            requests.put("DescribeShareGroupOffsets", describeOffsets(group, null));
            requests.put("AlterShareGroupOffsets", alterOffset(group, topic, 0, 0));
            requests.put("DeleteShareGroupOffsets", deleteOffsets(group, topic));
            requests.put("OffsetFetch", new OffsetFetchRequestData().setGroups(List.of(
                    new OffsetFetchRequestData.OffsetFetchRequestGroup().setGroupId(group).setTopics(null))));
            requests.put("Heartbeat", new HeartbeatRequestData().setGroupId(group).setMemberId("other"));
            if (type.startsWith("s")) {
                requests.put("JoinGroup", classic);
                story.attempt(type + " gets OffsetCommit", () -> story.admin.alterConsumerGroupOffsets(group, offset).all().get());
                story.attempt(type + " gets OffsetDelete", () -> story.admin.deleteConsumerGroupOffsets(group, offset.keySet()).all().get());
            }
            joins.forEach((protocol, request) -> requests.put("a join of the " + protocol + " protocol", request));
            for (var request : requests.entrySet()) {
                var codes = new TreeSet<String>();
                Wire.json(story.call(request.getValue())).findValues("errorCode")
                        .forEach(code -> codes.add(org.apache.kafka.common.protocol.Errors.forCode(code.shortValue()).name()));
                story.say(type + " gets " + request.getKey(), codes);
            }
        }
    }

    /** Leaves a group with a member and an empty group, for kafka-share-groups. */
    private static void forTool(Story story) throws Exception {
        story.createQueue();
        story.write(4, 6);
        story.call(alterOffset(story.name, story.name, 0, 4));
        new Member(story, story.name, "one").join(1, story.name);
        story.call(alterOffset(story.name + "-idle", story.name, 0, 2));
    }
}
