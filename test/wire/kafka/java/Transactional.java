// Transactional.java BOOTSTRAP NAME: commits, aborts, fences and inspects transactions, and prints what it finds.
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

public class Transactional {
  static String servers;
  static TopicPartition partition;

  static Producer<String, String> start() {
    Map<String, Object> settings = Map.of("bootstrap.servers", servers, "transactional.id", partition.topic());
    var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    producer.initTransactions();
    return producer;
  }

  /** Opens a transaction with one record, whose offset it also commits for the group. */
  static Producer<String, String> write(Producer<String, String> producer, String value) throws Exception {
    producer.beginTransaction();
    var offset = new OffsetAndMetadata(producer.send(new ProducerRecord<>(partition.topic(), value)).get().offset(), value);
    producer.sendOffsetsToTransaction(Map.of(partition, offset), new ConsumerGroupMetadata(partition.topic()));
    return producer;
  }

  static void tryCommit(String label, Producer<String, String> producer) {
    try {
      producer.commitTransaction();
      System.out.println(label + " committed");
    } catch (KafkaException error) {
      System.out.println(label + " " + error.getClass().getSimpleName());
    }
  }

  public static void main(String[] args) throws Exception {
    servers = args[0];
    var name = args[1];
    partition = new TopicPartition(name, 0);
    var admin = Admin.create(Map.of("bootstrap.servers", servers));
    admin.createTopics(List.of(new NewTopic(name, 1, (short) 3))).all().get();

    var replaced = write(start(), "replaced");
    var producer = start();
    tryCommit("replaced", replaced);
    write(producer, "aborted").abortTransaction();
    tryCommit("current", write(producer, "kept"));

    write(producer, "fenced");
    var open = admin.describeTransactions(List.of(name)).all().get().get(name);
    System.out.println("described " + open.state() + " " + open.producerEpoch() + " " + open.topicPartitions());
    System.out.println("listed " + admin.listTransactions().all().get().iterator().next().transactionalId());
    admin.fenceProducers(List.of(name)).all().get();
    tryCommit("fenced", producer);

    var stuck = write(start(), "stuck");
    var state = admin.describeProducers(List.of(partition)).all().get().get(partition).activeProducers().get(0);
    System.out.println("first " + state.currentTransactionStartOffset().getAsLong());
    admin.abortTransaction(new AbortTransactionSpec(partition, state.producerId(), (short) state.producerEpoch(), 0)).all().get();
    tryCommit("stuck", stuck);

    Map<String, Object> settings =
        Map.of("bootstrap.servers", servers, "group.id", name, "isolation.level", "read_committed", "enable.auto.commit", false);
    var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    System.out.println("offset " + consumer.committed(Set.of(partition)).get(partition).metadata());
    consumer.assign(List.of(partition));
    consumer.seek(partition, 0);
    while (consumer.position(partition) < 5)
      for (var record : consumer.poll(Duration.ofMillis(200))) System.out.println("read " + record.value());
    System.exit(0);
  }
}
