import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Predicate;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.*;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.Errors;

/** The stories of streams groups, as raw requests. */
final class StreamsGroups {
    static final Map<String, Queues.Plot> PLOTS = Map.of(
            "streams-requests", StreamsGroups::requests,
            "streams-topologies", StreamsGroups::topologies,
            "streams-topics", StreamsGroups::topics,
            "streams-members", StreamsGroups::members,
            "streams-tool", StreamsGroups::forTool);

    /** A member of a streams group, which takes and gives up tasks as it is told. */
    static final class Member {
        final Story story;
        final String group;
        final String id;
        int epoch;
        int endpointsEpoch;
        List<TaskIds> active = List.of();
        List<TaskIds> standby = List.of();

        Member(Story story, String group, String id) {
            this.story = story;
            this.group = group;
            this.id = id;
        }

        StreamsGroupHeartbeatRequestData request(int memberEpoch) {
            return new StreamsGroupHeartbeatRequestData().setGroupId(group).setMemberId(id).setMemberEpoch(memberEpoch)
                    .setEndpointInformationEpoch(endpointsEpoch);
        }

        StreamsGroupHeartbeatRequestData owning(int memberEpoch) {
            return request(memberEpoch).setActiveTasks(active).setStandbyTasks(standby).setWarmupTasks(List.of());
        }

        StreamsGroupHeartbeatRequestData joining(Subtopology... subtopologies) {
            return owning(0).setActiveTasks(List.of()).setStandbyTasks(List.of()).setRebalanceTimeoutMs(600_000).setProcessId("process-" + id)
                    .setClientTags(List.of()).setTopology(new Topology().setSubtopologies(List.of(subtopologies)));
        }

        StreamsGroupHeartbeatResponseData send(StreamsGroupHeartbeatRequestData request) throws Exception {
            StreamsGroupHeartbeatResponseData response = story.call(request);
            if (response.errorCode() != 0) {
                return response;
            }
            epoch = response.memberEpoch();
            endpointsEpoch = response.endpointInformationEpoch();
            if (response.activeTasks() != null) {
                active = owned(response.activeTasks());
                standby = owned(response.standbyTasks());
            }
            return response;
        }

        StreamsGroupHeartbeatResponseData beat() throws Exception {
            return send(owning(epoch));
        }

        StreamsGroupHeartbeatResponseData beatUntil(Predicate<StreamsGroupHeartbeatResponseData> condition) throws Exception {
            return Story.settled(this::beat, condition);
        }

        String tasks() {
            return count(active) + " active, " + count(standby) + " standby";
        }

        private static int count(List<TaskIds> tasks) {
            return tasks.stream().mapToInt(it -> it.partitions().size()).sum();
        }

        private static List<TaskIds> owned(List<StreamsGroupHeartbeatResponseData.TaskIds> tasks) {
            return tasks.stream().map(it -> new TaskIds().setSubtopologyId(it.subtopologyId()).setPartitions(it.partitions())).toList();
        }
    }

    static Subtopology reading(String... topics) {
        return new Subtopology().setSubtopologyId("0").setSourceTopics(List.of(topics));
    }

    static ApiMessage describe(String... groups) {
        return new StreamsGroupDescribeRequestData().setGroupIds(List.of(groups)).setIncludeAuthorizedOperations(true);
    }

    private static List<TopicInfo> internal(String name, int partitions) {
        return List.of(new TopicInfo().setName(name).setPartitions(partitions));
    }

    private static Errors errorOf(Story story, StreamsGroupHeartbeatRequestData request) throws Exception {
        return Errors.forCode(story.<StreamsGroupHeartbeatResponseData>call(request).errorCode());
    }

    private static void requests(Story story) throws Exception {
        story.createTopic(story.name, 2);
        Member one = new Member(story, story.name, "one");
        Subtopology plain = reading(story.name);
        List<TaskIds> task = List.of(new TaskIds().setSubtopologyId("0").setPartitions(List.of(0)));
        story.ask("an empty group id", one.joining(plain).setGroupId(""));
        story.ask("an empty member id", one.joining(plain).setMemberId(""));
        story.ask("an empty rack", one.joining(plain).setRackId(""));
        story.attempt("an instance id", () -> errorOf(story, one.joining(plain).setGroupId(story.name + "-a").setInstanceId("static")));
        story.ask("no rebalance timeout", one.joining(plain).setRebalanceTimeoutMs(-1));
        story.ask("no topology", one.joining(plain).setTopology(null));
        story.ask("join with tasks", one.joining(plain).setActiveTasks(task));
        story.ask("join without a list of tasks", one.joining(plain).setStandbyTasks(null));
        story.attempt("task offsets", () -> errorOf(story, one.joining(plain).setGroupId(story.name + "-b").setTaskOffsets(List.of())));
        story.ask("epoch -2", one.request(-2));
        story.ask("epoch -3", one.request(-3));
        story.ask("an unknown group", one.request(1));
        story.ask("leave an unknown group", one.request(-1));
        story.ask("describe an unknown group", describe(story.name, ""));
        story.say("join", one.send(one.joining(plain)));
        story.say("confirm the tasks", one.beat());
        story.ask("nothing new", one.request(one.epoch));
        story.ask("a topology after the join", one.joining(plain).setMemberEpoch(one.epoch));
        story.ask("only active tasks", one.request(one.epoch).setActiveTasks(task));
        story.attempt("warm-up tasks", () -> errorOf(story, one.owning(one.epoch).setWarmupTasks(task)));
        story.ask("a task of an unknown subtopology", one.owning(one.epoch).setActiveTasks(List.of(new TaskIds().setSubtopologyId("9").setPartitions(List.of(0)))));
        story.ask("a task of an unknown partition", one.owning(one.epoch).setActiveTasks(List.of(new TaskIds().setSubtopologyId("0").setPartitions(List.of(9)))));
        story.ask("an epoch from the future", one.owning(one.epoch + 5));
        story.ask("an unknown member", one.request(one.epoch).setMemberId("nobody"));
        story.ask("an unknown member leaves", one.request(-1).setMemberId("nobody"));
        story.ask("leave", one.request(-1));
        story.ask("described without members", describe(story.name));
    }

    private static void topologies(Story story) throws Exception {
        String name = story.name, two = name + "-two", loop = name + "-loop";
        story.createTopic(name, 3);
        story.createTopic(two, 2);
        var both = new CopartitionGroup().setSourceTopics(List.of((short) 0, (short) 1));
        Map<String, List<Subtopology>> cases = new java.util.LinkedHashMap<>();
        cases.put("a regular expression", List.of(reading().setSourceTopicRegex(List.of("a.*"))));
        cases.put("an internal topic of Kafka", List.of(reading("__consumer_offsets")));
        cases.put("an invalid topic name", List.of(reading("no spaces")));
        cases.put("a changelog with a partition count", List.of(reading(name).setStateChangelogTopics(internal(name + "-log", 3))));
        cases.put("a missing source topic", List.of(reading(name + "-missing")));
        cases.put("copartitioned topics of different sizes", List.of(reading(name, two).setCopartitionGroups(List.of(both))));
        cases.put("topics of different sizes", List.of(reading(name, two)));
        cases.put("an existing changelog of another size", List.of(reading(name).setStateChangelogTopics(internal(two, 0))));
        cases.put("a repartition topic that nobody writes", List.of(reading().setRepartitionSourceTopics(internal(loop, 0))));
        cases.put("a loop", List.of(reading().setRepartitionSourceTopics(internal(loop, 0)).setRepartitionSinkTopics(List.of(loop))));
        cases.put("no subtopology", List.of());
        int number = 0;
        for (var each : cases.entrySet()) {
            story.ask(each.getKey(), new Member(story, name + "-" + number++, "one").joining(each.getValue().toArray(Subtopology[]::new)));
        }
        Member one = new Member(story, name, "one"), other = new Member(story, name, "other");
        var first = one.joining(reading(name));
        first.topology().setEpoch(1);
        story.say("the first topology", one.send(first));
        for (int epoch = 0; epoch <= 2; epoch++) {
            var request = other.joining(reading(two));
            request.topology().setEpoch(epoch);
            story.ask("another topology with epoch " + epoch, request);
        }
        story.ask("the same topology with epoch 0", other.joining(reading(name)));
        story.call(one.request(-1));
        story.ask("another topology in the empty group", other.joining(reading(two)));
    }

    private static void topics(Story story) throws Exception {
        String name = story.name, shuffled = name + "-repartition", fixed = name + "-fixed", log = name + "-changelog";
        var changelog = new TopicInfo().setName(log).setTopicConfigs(List.of(new KeyValue().setKey("cleanup.policy").setValue("compact")));
        Member one = new Member(story, name, "one");
        story.say("join before the source exists", one.send(one.joining(
                reading(name).setRepartitionSinkTopics(List.of(shuffled, fixed)),
                reading().setSubtopologyId("1").setRepartitionSourceTopics(internal(shuffled, 0)).setStateChangelogTopics(List.of(changelog)),
                reading().setSubtopologyId("2").setRepartitionSourceTopics(internal(fixed, 2)))));
        story.ask("described while it waits", describe(name));
        story.createTopic(name, 3);
        story.say("the source exists", one.beatUntil(it -> !one.active.isEmpty()));
        one.beat();
        story.ask("described", describe(name));
        for (String topic : List.of(shuffled, fixed, log)) {
            var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
            Map<String, String> own = new TreeMap<>();
            story.admin.describeConfigs(List.of(resource)).all().get().get(resource).entries().stream()
                    .filter(it -> it.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG).forEach(it -> own.put(it.name(), it.value()));
            int partitions = story.admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions().size();
            story.say("the topic" + topic.substring(name.length()), partitions + " partitions, " + own);
        }
        story.admin.createPartitions(Map.of(name, org.apache.kafka.clients.admin.NewPartitions.increaseTo(4))).all().get();
        story.say("the source grows", one.beatUntil(it -> one.active.isEmpty()));
    }

    private static ApiMessage commit(Member member, int epoch, Uuid topic, int partition) {
        return new OffsetCommitRequestData().setGroupId(member.group).setMemberId(member.id).setGenerationIdOrMemberEpoch(epoch)
                .setTopics(List.of(new OffsetCommitRequestData.OffsetCommitRequestTopic().setTopicId(topic).setPartitions(List.of(
                        new OffsetCommitRequestData.OffsetCommitRequestPartition().setPartitionIndex(partition).setCommittedOffset(3)))));
    }

    private static void members(Story story) throws Exception {
        String name = story.name;
        Uuid topic = story.createTopic(name, 4);
        story.createTopic(name + "-changelog", 4);
        story.configure(name, "streams.num.standby.replicas=1");
        Subtopology stateful = reading(name).setStateChangelogTopics(internal(name + "-changelog", 0));
        Member one = new Member(story, name, "one"), two = new Member(story, name, "two");
        story.say("the first member", one.send(one.joining(stateful).setUserEndpoint(new Endpoint().setHost("one").setPort(1))));
        int first = one.epoch;
        story.say("its endpoint", one.beat());
        two.send(two.joining(stateful));
        story.say("the second member waits", two.tasks());
        one.beat();
        story.say("the first member is told to give up tasks", one.tasks() + ", epoch raised: " + (one.epoch > first));
        two.beat();
        story.say("the second member still waits", two.tasks());
        story.say("both have settled", Story.settled(() -> {
            one.beat();
            two.beat();
            return one.tasks() + "; " + two.tasks();
        }, "2 active, 2 standby; 2 active, 2 standby"::equals));
        int kept = one.active.get(0).partitions().get(0), lost = two.active.get(0).partitions().get(0);
        Map<String, ApiMessage> commits = new TreeMap<>(Map.of(
                "its epoch", commit(one, one.epoch, topic, kept),
                "an old epoch, for a task that it has kept", commit(one, first, topic, kept),
                "an old epoch, for a task that it has lost", commit(one, first, topic, lost),
                "an epoch from the future", commit(one, one.epoch + 1, topic, kept),
                "an unknown member", commit(new Member(story, name, "nobody"), one.epoch, topic, kept)));
        for (var each : commits.entrySet()) {
            // The assignor may choose other partitions, so the partition's number is left out.
            story.say("commit with " + each.getKey(), story.render(story.call(each.getValue())).replaceAll("partitionIndex=\\d+ ", ""));
        }
        story.ask("fetch offsets with an old epoch", new OffsetFetchRequestData().setGroups(List.of(
                new OffsetFetchRequestData.OffsetFetchRequestGroup().setGroupId(name).setMemberId("one").setMemberEpoch(first).setTopics(null))));
        story.ask("an old epoch with lost tasks", one.owning(first).setActiveTasks(two.active));
        Member three = new Member(story, name, "three");
        three.send(three.joining(stateful));
        story.ask("a member too many", new Member(story, name, "four").joining(stateful));
        story.call(three.request(-1));
        story.ask("delete the group with members", ShareGroups.delete(name));
        story.ask("the second member leaves and asks for a shutdown", two.request(-1).setShutdownApplication(true));
        List<Byte> statuses = new ArrayList<>();
        one.beat().status().forEach(it -> statuses.add(it.statusCode()));
        story.say("the first member's statuses", statuses);
        story.call(one.request(-1));
        story.say("a new member after the shutdown", two.send(two.joining(stateful)));
        story.call(two.request(-1));
        story.ask("delete the group", ShareGroups.delete(name));
    }

    /** Leaves a group with a member and an empty group, for kafka-streams-groups. */
    private static void forTool(Story story) throws Exception {
        Uuid topic = story.createTopic(story.name, 1);
        story.write(10);
        for (String group : List.of(story.name, story.name + "-idle")) {
            Member one = new Member(story, group, "one");
            one.send(one.joining(reading(story.name).setStateChangelogTopics(internal(group + "-store-changelog", 0))));
            one.beatUntil(it -> !one.active.isEmpty());
            one.beat();
            story.ask("commit in " + group.substring(group.indexOf("streams-tool")), commit(one, one.epoch, topic, 0));
        }
        story.call(new Member(story, story.name + "-idle", "one").request(-1));
    }
}
