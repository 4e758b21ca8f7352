// Late.java BOOTSTRAP NAME: commits two transactions and aborts the next.
import java.util.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;

public class Late {
  public static void main(String[] args) throws Exception {
    Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "transactional.id", args[1]);
    try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      for (var value : List.of("first", "second")) {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(args[1], value)).get();
        producer.commitTransaction();
      }
      producer.beginTransaction();
      producer.send(new ProducerRecord<>(args[1], "aborted")).get();
      producer.abortTransaction();
    }
  }
}
