import static org.apache.kafka.clients.consumer.AcknowledgeType.*;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The stories of Java's share consumer and Admin client. "3x2" is offset 3 with a delivery count of 2. */
final class Consumers {
    static final Map<String, Queues.Plot> PLOTS = Map.ofEntries(
            Map.entry("implicit", Consumers::implicit),
            Map.entry("explicit", Consumers::explicit),
            Map.entry("delivery-limit", Consumers::deliveryLimit),
            Map.entry("dead-letters", story -> deadLetters(story, false)),
            Map.entry("dead-letter-copies", story -> deadLetters(story, true)),
            Map.entry("expiry", Consumers::expiry),
            Map.entry("acquire-modes", Consumers::acquireModes),
            Map.entry("consumer-renewal", Consumers::renewal),
            Map.entry("read-committed", story -> transactions(story, "read_committed")),
            Map.entry("read-uncommitted", story -> transactions(story, "read_uncommitted")),
            Map.entry("first-offset", Consumers::firstOffset),
            Map.entry("deleted-records", Consumers::deletedRecords),
            Map.entry("compacted", Consumers::compacted),
            Map.entry("reset", Consumers::reset),
            Map.entry("close", Consumers::close));
    private static final String EXPLICIT = "share.acknowledgement.mode=explicit";
    private static final long HOUR_MS = 3_600_000;

    /** A share consumer of the story's topic. */
    private static final class Worker implements AutoCloseable {
        final KafkaShareConsumer<String, String> consumer;
        /** The records of the last poll. */
        final List<ConsumerRecord<String, String>> held = new ArrayList<>();

        Worker(Story story, String group, String... settings) {
            Map<String, Object> all = new HashMap<>(Story.pairs(settings));
            all.putAll(Map.of("bootstrap.servers", story.bootstrap, "group.id", group));
            consumer = new KafkaShareConsumer<>(all, new StringDeserializer(), new StringDeserializer());
            consumer.subscribe(List.of(story.name));
            story.closeLater(this);
        }

        /** Polls until records come, or for this long. */
        List<String> poll(long waitMs) {
            held.clear();
            for (long end = System.currentTimeMillis() + waitMs; held.isEmpty() && System.currentTimeMillis() < end; ) {
                consumer.poll(Duration.ofMillis(200)).forEach(held::add);
            }
            return held.stream().map(record -> record.offset() + "x" + record.deliveryCount().orElseThrow()).toList();
        }

        List<String> take() {
            return poll(Story.WAIT_MS / 2);
        }

        /** Polls until this many records have come. The consumer must acknowledge implicitly. */
        List<String> take(int count) {
            List<String> all = new ArrayList<>();
            do {
                all.addAll(take());
            } while (all.size() < count && !held.isEmpty());
            return all;
        }

        /** Polls where no record is expected. */
        List<String> glance() {
            return poll(1500);
        }

        /** Acknowledges the held records with these types, of which the last one repeats, and commits. */
        List<String> commit(AcknowledgeType... types) {
            for (int i = 0; types.length > 0 && i < held.size(); i++) {
                consumer.acknowledge(held.get(i), types[Math.min(i, types.length - 1)]);
            }
            return consumer.commitSync().values().stream()
                    .map(error -> error.map(it -> it.getClass().getSimpleName()).orElse("ok")).toList();
        }

        @Override
        public void close() {
            consumer.close();
        }
    }

    private static void implicit(Story story) throws Exception {
        story.createQueue();
        story.write(5);
        Worker worker = new Worker(story, story.name);
        story.say("first poll", worker.take());
        story.say("lock timeout", worker.consumer.acquisitionLockTimeoutMs());
        story.write(3);
        story.say("second poll", worker.take());
        story.sayLag("the second poll has accepted the first", 3);
        story.say("commit", worker.commit());
        story.sayLag("after the commit", 0);
        story.say("third poll", worker.glance());
        var group = story.admin.describeShareGroups(List.of(story.name)).all().get().get(story.name);
        story.say("described", group.groupState() + " " + group.members().stream().map(it -> it.assignment().topicPartitions()).toList());
    }

    private static void explicit(Story story) throws Exception {
        story.createQueue();
        story.write(6);
        Worker worker = new Worker(story, story.name, EXPLICIT);
        story.say("first poll", worker.take());
        story.say("accept, release, reject, accept, release, accept", worker.commit(ACCEPT, RELEASE, REJECT, ACCEPT, RELEASE, ACCEPT));
        story.sayLag("two are left", 2);
        story.say("second poll", worker.take());
        story.say("reject, accept", worker.commit(REJECT, ACCEPT));
        story.sayLag("none is left", 0);
        story.say("third poll", worker.glance());
    }

    /** A rejected job and a poisonous one (KIP-1191). Without copies, the broker also creates the topic. */
    private static void deadLetters(Story story, boolean copies) throws Exception {
        String letters = "dlq." + story.name;
        if (copies) {
            story.createTopic(letters, 1, "errors.deadletterqueue.group.enable=true");
        }
        story.createQueue("share.delivery.count.limit=2", "errors.deadletterqueue.topic.name=" + letters,
                "errors.deadletterqueue.copy.record.enable=" + copies);
        var producer = story.newProducer();
        for (String key : List.of("good", "rejected", "poisonous")) {
            var job = new ProducerRecord<>(story.name, key, "the job " + key);
            job.headers().add("origin", new byte[] {'x'});
            producer.send(job);
        }
        producer.flush();
        Worker worker = new Worker(story, story.name, EXPLICIT);
        story.say("accept, reject, release", worker.take() + " " + worker.commit(ACCEPT, REJECT, RELEASE));
        story.say("the last delivery is released", worker.take() + " " + worker.commit(RELEASE));
        Story.await(letters, () -> story.admin.listTopics().names().get().contains(letters));
        Map<String, Object> settings = Map.of("bootstrap.servers", story.bootstrap, "auto.offset.reset", "earliest");
        var reader = story.closeLater(new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer()));
        reader.assign(List.of(new TopicPartition(letters, 0)));
        List<String> found = new ArrayList<>();
        Story.await("two letters", () -> {
            for (var letter : reader.poll(Duration.ofMillis(200))) {
                List<String> headers = new ArrayList<>();
                letter.headers().forEach(it -> headers.add(it.key() + "=" + new String(it.value())));
                found.add(letter.key() + " " + letter.value() + " " + letter.timestampType() + " " + headers);
            }
            return found.size() >= 2;
        });
        story.say("the letters", found.stream().sorted().toList());
        story.sayLag("both records are archived", 0);
    }

    private static void deliveryLimit(Story story) throws Exception {
        story.createQueue("share.delivery.count.limit=3");
        story.write(1);
        Worker worker = new Worker(story, story.name, EXPLICIT);
        for (int delivery = 1; delivery <= 3; delivery++) {
            story.say("delivery " + delivery + " is released", worker.take() + " " + worker.commit(RELEASE));
        }
        story.sayLag("the record is archived", 0);
        story.write(1);
        story.say("the next record", worker.take());
    }

    private static void expiry(Story story) throws Exception {
        story.createQueue("share.record.lock.duration.ms=4000");
        story.write(3);
        Worker slow = new Worker(story, story.name, EXPLICIT);
        story.say("the slow worker", slow.take());
        story.say("lock timeout", slow.consumer.acquisitionLockTimeoutMs());
        Worker other = new Worker(story, story.name, EXPLICIT);
        story.say("another worker", other.take());
        story.say("the slow worker accepts", slow.commit(ACCEPT));
        story.say("the other worker accepts", other.commit(ACCEPT));
        story.sayLag("at the end", 0);
    }

    private static void renewal(Story story) throws Exception {
        story.createQueue("share.record.lock.duration.ms=6000");
        story.write(2);
        Worker slow = new Worker(story, story.name, EXPLICIT);
        story.say("the slow worker", slow.take());
        Worker other = new Worker(story, story.name, EXPLICIT);
        for (int renewal = 1; renewal <= 6; renewal++) {
            story.say("renewal " + renewal, slow.commit(RENEW) + ", holds " + slow.take() + ", the other gets " + other.glance());
        }
        story.say("accept", slow.commit(ACCEPT));
        story.sayLag("at the end", 0);
    }

    private static void acquireModes(Story story) throws Exception {
        story.createTopic(story.name, 1);
        story.write(5, 5);
        for (String mode : List.of("record_limit", "batch_optimized")) {
            story.configure(story.name + mode, "share.auto.offset.reset=earliest");
            Worker worker = new Worker(story, story.name + mode, "share.acquire.mode=" + mode, "max.poll.records=3");
            List<List<String>> polls = new ArrayList<>();
            do {
                polls.add(worker.take());
            } while (!worker.held.isEmpty() && polls.stream().mapToInt(List::size).sum() < 10);
            story.say(mode + " with max.poll.records=3", polls);
        }
    }

    private static void transactions(Story story, String isolation) throws Exception {
        story.createQueue("share.isolation.level=" + isolation);
        var producer = story.newProducer("transactional.id=" + story.name);
        producer.initTransactions();
        for (String end : List.of("commit", "abort", "commit", "stay open")) {
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(story.name, end));
            producer.send(new ProducerRecord<>(story.name, end));
            producer.flush();
            switch (end) {
                case "commit" -> producer.commitTransaction();
                case "abort" -> producer.abortTransaction();
                default -> { }
            }
        }
        boolean isCommitted = isolation.equals("read_committed");
        Worker worker = new Worker(story, story.name);
        story.say("committed, aborted, committed, open", worker.take(isCommitted ? 4 : 8));
        story.say("nothing more", worker.glance());
        producer.commitTransaction();
        story.write(1);
        story.say("after the commit and one more record", worker.take(isCommitted ? 3 : 1));
        worker.commit();
        worker.glance();
        story.sayLag("at the end", 0);
    }

    private static void firstOffset(Story story) throws Exception {
        story.createTopic(story.name, 1);
        for (int hours : new int[] {5, 3, 1}) {
            story.writeAt(System.currentTimeMillis() - hours * HOUR_MS, "a", "b");
        }
        Map<String, Integer> counts = new java.util.TreeMap<>(Map.of("earliest", 6, "by_duration:PT4H", 4, "by_duration:PT9H", 6));
        for (var reset : counts.entrySet()) {
            String group = story.name + reset.getKey();
            story.configure(group, "share.auto.offset.reset=" + reset.getKey());
            story.say(reset.getKey(), new Worker(story, group).take(reset.getValue()));
        }
        Worker worker = new Worker(story, story.name);
        // The broker chooses the start offset during the first fetch.
        Story.await("the first fetch", () -> !worker.poll(200).isEmpty() || worker.consumer.metrics().entrySet().stream()
                .anyMatch(it -> it.getKey().name().equals("fetch-total") && (double) it.getValue().metricValue() >= 3));
        story.write(1);
        story.say("latest is the default", worker.take());
    }

    private static void deletedRecords(Story story) throws Exception {
        story.createQueue();
        story.write(4, 4, 4);
        Worker first = new Worker(story, story.name, EXPLICIT, "max.poll.records=4");
        story.say("first poll", first.take());
        story.say("accept one and release the others", first.commit(ACCEPT, RELEASE));
        first.close();
        story.admin.deleteRecords(Map.of(story.partition(), RecordsToDelete.beforeOffset(6))).all().get();
        Worker second = new Worker(story, story.name);
        story.say("after DeleteRecords before offset 6", second.take(6));
        story.say("commit", second.commit());
        story.sayLag("at the end", 0);
    }

    private static void compacted(Story story) throws Exception {
        story.configure(story.name, "share.auto.offset.reset=earliest");
        story.createTopic(story.name, 1, "cleanup.policy=compact", "segment.ms=60000", "min.cleanable.dirty.ratio=0");
        long old = System.currentTimeMillis() - HOUR_MS;
        // Compaction leaves a gap inside the first batch and at its end, and removes the second batch.
        story.writeAt(old, "a", "x", "b", "y");
        story.writeAt(old, "x", "y");
        story.writeAt(old, "x", "y", "c");
        story.writeAt(old + HOUR_MS, "d");
        StringDeserializer text = new StringDeserializer();
        var reader = story.closeLater(new KafkaConsumer<>(Map.<String, Object>of("bootstrap.servers", story.bootstrap), text, text));
        reader.assign(List.of(story.partition()));
        Story.await("compaction", () -> {
            reader.seekToBeginning(List.of(story.partition()));
            int count = 0;
            while (reader.position(story.partition()) < 10) {
                count += reader.poll(Duration.ofMillis(200)).count();
            }
            return count == 6;
        });
        Worker worker = new Worker(story, story.name);
        story.say("the records that are left", worker.take(6));
        story.say("commit", worker.commit());
        story.sayLag("at the end", 0);
    }

    private static void reset(Story story) throws Exception {
        story.createQueue();
        story.write(3, 3);
        var admin = story.admin;
        Worker first = new Worker(story, story.name);
        story.say("first worker", first.take(6) + " " + first.commit());
        story.attempt("reset with a member", () -> admin.alterShareGroupOffsets(story.name, Map.of(story.partition(), 2L)).all().get());
        story.attempt("delete offsets with a member", () -> admin.deleteShareGroupOffsets(story.name, Set.of(story.name)).all().get());
        story.attempt("delete the group with a member", () -> admin.deleteShareGroups(List.of(story.name)).all().get());
        leave(story, first);
        story.attempt("reset to 2", () -> admin.alterShareGroupOffsets(story.name, Map.of(story.partition(), 2L)).all().get());
        story.sayLag("after the reset", 4);
        Worker second = new Worker(story, story.name);
        story.say("second worker", second.take(4) + " " + second.commit());
        leave(story, second);
        story.attempt("delete offsets", () -> admin.deleteShareGroupOffsets(story.name, Set.of(story.name)).all().get());
        story.sayLag("after the deletion", -1);
        Worker third = new Worker(story, story.name);
        story.say("third worker", third.take(6) + " " + third.commit());
        leave(story, third);
        story.attempt("delete the group", () -> admin.deleteShareGroups(List.of(story.name)).all().get());
        story.attempt("describe the deleted group", () -> admin.describeShareGroups(List.of(story.name)).all().get());
        story.say("a new group with the same name", new Worker(story, story.name).take(6));
    }

    private static void leave(Story story, Worker worker) throws Exception {
        worker.close();
        Story.await("an empty group", () -> story.admin.describeShareGroups(List.of(story.name)).all().get().get(story.name).members().isEmpty());
    }

    private static void close(Story story) throws Exception {
        // The lock lasts longer than the second worker waits, so only the close can release the records.
        story.createQueue("share.record.lock.duration.ms=60000");
        story.write(4);
        Worker first = new Worker(story, story.name, EXPLICIT);
        story.say("first worker", first.take());
        first.consumer.acknowledge(first.held.get(1), ACCEPT);
        first.close();
        story.say("after it has accepted offset 1 and closed", new Worker(story, story.name).take(3));
    }
}
