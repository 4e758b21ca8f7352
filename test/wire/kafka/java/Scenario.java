// The official Java client with its default options. The arguments are a broker's address and a topic.
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

public class Scenario {
  static String address;
  static String topic;

  static Map<String, Object> options(String... pairs) {
    var options = new HashMap<String, Object>(Map.of("bootstrap.servers", address));
    for (int i = 0; i < pairs.length; i += 2) options.put(pairs[i], pairs[i + 1]);
    return options;
  }

  static RecordMetadata produce(String codec, int partition) throws Exception {
    try (var producer = new KafkaProducer<>(options("compression.type", codec), new StringSerializer(), new StringSerializer())) {
      return producer.send(new ProducerRecord<>(topic, partition, 1000L, "key", codec)).get();
    }
  }

  static List<ConsumerRecord<String, String>> poll(Consumer<String, String> consumer, int count) {
    var records = new ArrayList<ConsumerRecord<String, String>>();
    while (records.size() < count) consumer.poll(Duration.ofMillis(200)).forEach(records::add);
    return records;
  }

  static String failureOf(KafkaFuture<?> future) throws InterruptedException {
    try {
      return "none: " + future.get();
    } catch (ExecutionException error) {
      return error.getCause().getClass().getSimpleName();
    }
  }

  static void print(String label, Object value) {
    System.out.println(label + " " + value);
  }

  public static void main(String[] args) throws Exception {
    address = args[0];
    topic = args[1];
    var first = new TopicPartition(topic, 0);
    var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
    try (var admin = Admin.create(options())) {
      print("brokers", admin.describeCluster().nodes().get().size());
      var created = new NewTopic(topic, 1, (short) 3).configs(Map.of("retention.ms", "500000"));
      var id = admin.createTopics(List.of(created)).topicId(topic).get();
      var ids = TopicCollection.ofTopicIds(List.of(id));
      for (var codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) produce(codec, 0);
      print("name", admin.describeTopics(ids).allTopicIds().get().get(id).name());

      var group = options("group.id", topic, "auto.offset.reset", "earliest", "metadata.max.age.ms", "500");
      try (var consumer = new KafkaConsumer<>(group, new StringDeserializer(), new StringDeserializer())) {
        consumer.subscribe(List.of(topic));
        print("values", poll(consumer, 5).stream().map(ConsumerRecord::value).toList());
        consumer.commitSync();
        var entry = new ConfigEntry("message.timestamp.type", "LogAppendTime");
        admin.incrementalAlterConfigs(Map.of(resource, List.of(new AlterConfigOp(entry, AlterConfigOp.OpType.SET)))).all().get();
        var policy = new ConfigEntry("cleanup.policy", "compact");
        var compact = List.of(new AlterConfigOp(policy, AlterConfigOp.OpType.SET));
        admin.incrementalAlterConfigs(Map.of(resource, compact)).all().get();
        print("emptied", failureOf(admin.deleteRecords(Map.of(first, RecordsToDelete.beforeOffset(-1))).all()));
        admin.incrementalAlterConfigs(Map.of(resource, List.of(new AlterConfigOp(policy, AlterConfigOp.OpType.DELETE)))).all().get();
        admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(2))).all().get();
        print("compacted", failureOf(admin.incrementalAlterConfigs(Map.of(resource, compact)).all()));
        var sent = produce("gzip", 1);
        var record = poll(consumer, 1).get(0);
        print("added", record.partition() + " " + record.timestampType() + " " + (record.timestamp() == sent.timestamp()));
        print("subscribed", failureOf(admin.deleteConsumerGroupOffsets(topic, Set.of(first)).all()));
      }

      var configs = admin.describeConfigs(List.of(resource)).all().get().get(resource).entries();
      print("configs", configs.stream().filter(each -> !each.isDefault()).map(ConfigEntry::value).sorted().toList());
      print("newest", admin.listOffsets(Map.of(first, OffsetSpec.maxTimestamp())).all().get().get(first).timestamp());
      admin.deleteConsumerGroupOffsets(topic, Set.of(first)).all().get();
      print("offsets", admin.listConsumerGroupOffsets(topic).partitionsToOffsetAndMetadata().get().keySet());
      print("directories", admin.describeLogDirs(List.of(1)).allDescriptions().get().get(1).size());
      print("acls", failureOf(admin.describeAcls(AclBindingFilter.ANY).values()));
      print("reassignments", admin.listPartitionReassignments().reassignments().get());
      print("transactions", admin.listTransactions().all().get());
      admin.deleteTopics(ids).all().get();
      print("deleted", failureOf(admin.deleteTopics(ids).all()));
    }
  }
}
