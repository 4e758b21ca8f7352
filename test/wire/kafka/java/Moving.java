// An application that moves from Kafka. `fill ADDRESS USER PASSWORD` creates its topics, and `read ADDRESS COUNT` reads in a group.
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.*;

public class Moving {
  static String address;

  static Map<String, Object> options(String... pairs) {
    var options = new HashMap<String, Object>(Map.of("bootstrap.servers", address));
    for (int i = 0; i < pairs.length; i += 2) options.put(pairs[i], pairs[i + 1]);
    return options;
  }

  static Producer<String, String> producer(String... pairs) {
    return new KafkaProducer<>(options(pairs), new StringSerializer(), new StringSerializer());
  }

  static NewTopic topic(String name, int partitions, Map<String, String> configs) {
    return new NewTopic(name, partitions, (short) 1).configs(configs);
  }

  static void fill(String user, String password) throws Exception {
    try (var admin = Admin.create(options())) {
      admin.createTopics(List.of(
          topic("orders", 4, Map.of("min.insync.replicas", "1")),
          topic("codecs", 1, Map.of("retention.ms", "-1")),
          topic("stamped", 1, Map.of("message.timestamp.type", "LogAppendTime")),
          topic("table", 1, Map.of("cleanup.policy", "compact", "segment.ms", "100", "min.cleanable.dirty.ratio", "0")),
          topic("trimmed", 2, Map.of()),
          topic("hidden", 1, Map.of()),
          topic("bulk", 4, Map.of()),
          topic("strict", 1, Map.of("min.insync.replicas", "2")))).all().get();
      for (var mechanism : List.of(ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512))
        admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(user, new ScramCredentialInfo(mechanism, 4096), password))).all().get();
      var hidden = new ResourcePattern(ResourceType.TOPIC, "hidden", PatternType.LITERAL);
      admin.createAcls(List.of(
          new AclBinding(hidden, new AccessControlEntry("User:*", "*", AclOperation.ALL, AclPermissionType.ALLOW)),
          new AclBinding(hidden, new AccessControlEntry("User:*", "*", AclOperation.READ, AclPermissionType.DENY)))).all().get();

      try (var producer = producer("transactional.id", "orders", "compression.type", "lz4")) {
        producer.initTransactions();
        for (int round = 0; round < 20; round++) {
          boolean commits = round % 2 == 0;
          producer.beginTransaction();
          for (int i = 0; i < 100; i++) producer.send(new ProducerRecord<>("orders", "key " + i, commits ? "order " + (round * 50 + i) : "aborted"));
          producer.send(new ProducerRecord<>("table", "key " + round % 5, commits ? "value " + round : "aborted"));
          producer.flush();
          if (commits) producer.commitTransaction();
          else producer.abortTransaction();
        }
      }
      for (var codec : List.of("none", "gzip", "snappy", "lz4", "zstd"))
        try (var producer = producer("compression.type", codec, "linger.ms", "1000")) {
          for (var value : Arrays.asList(codec.repeat(200), "", null)) {
            var record = new ProducerRecord<String, String>("codecs", 0, value == null ? 0L : 1_500_000_000_000L - value.length(), value == null ? "" : null, value);
            record.headers().add("twice", null).add("twice", new byte[0]).add("é", new byte[] {1});
            producer.send(record);
          }
          for (int i = 0; i < 10; i++) {
            producer.send(new ProducerRecord<>("stamped", codec));
            producer.send(new ProducerRecord<>("hidden", codec));
            producer.send(new ProducerRecord<>("trimmed", i % 2, null, codec));
            producer.send(new ProducerRecord<>("table", i < 3 ? codec + i : "key " + i, i == 9 ? null : codec));
          }
        }
      admin.deleteRecords(Map.of(
          new TopicPartition("trimmed", 0), RecordsToDelete.beforeOffset(7),
          new TopicPartition("trimmed", 1), RecordsToDelete.beforeOffset(25))).all().get();
    }
  }

  /** Prints the values of the next records, and commits exactly those. With a count of 0, it reads to the end. */
  static void read(int count) {
    var group = options("group.id", "billing", "isolation.level", "read_committed", "enable.auto.commit", "false",
        "max.poll.records", "1", "auto.offset.reset", "earliest");
    try (var consumer = new KafkaConsumer<>(group, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of("orders"));
      var ends = consumer.endOffsets(consumer.partitionsFor("orders").stream().map(each -> new TopicPartition("orders", each.partition())).toList());
      for (int read = 0; count == 0 ? !isAt(consumer, ends) : read < count; )
        for (var record : consumer.poll(Duration.ofMillis(200))) {
          System.out.println(record.value());
          read++;
        }
      consumer.commitSync();
    }
  }

  static boolean isAt(Consumer<?, ?> consumer, Map<TopicPartition, Long> ends) {
    return consumer.assignment().equals(ends.keySet()) && ends.keySet().stream().allMatch(each -> consumer.position(each) >= ends.get(each));
  }

  public static void main(String[] args) throws Exception {
    address = args[1];
    if (args[0].equals("fill")) fill(args[2], java.net.URLDecoder.decode(args[3], "UTF-8"));
    else read(Integer.parseInt(args[2]));
  }
}
