// Counting.java BOOTSTRAP STATE_DIRECTORY: counts the values of the topic `words` into `counts`, until its input is closed.
import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.*;

public class Counting {
  public static void main(String[] args) throws Exception {
    var text = Serdes.String();
    var topology = new StreamsBuilder();
    // The new key makes the records pass through a second topic, and so through two transactions.
    topology.stream("words", Consumed.with(text, text))
        .selectKey((key, word) -> word)
        .groupByKey(Grouped.with(text, text))
        .count()
        .toStream()
        .mapValues((word, count) -> word + " " + count)
        .to("counts", Produced.with(text, text));

    var settings = new Properties();
    settings.put("bootstrap.servers", args[0]);
    settings.put("state.dir", args[1]);
    settings.put("application.id", "counting");
    settings.put("processing.guarantee", "exactly_once_v2");
    settings.put("num.stream.threads", "2");
    settings.put("session.timeout.ms", "10000");
    // Without a cache, every count is a record.
    settings.put("statestore.cache.max.bytes", "0");
    var streams = new KafkaStreams(topology.build(), settings);
    streams.setUncaughtExceptionHandler((Throwable error) -> {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
      return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
    });
    streams.start();
    System.in.readAllBytes();
    streams.close(Duration.ofSeconds(10));
    System.exit(0);
  }
}
