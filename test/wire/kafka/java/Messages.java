// Decodes messages with the official client's classes, and prints those that it reads differently than they were written.
// Each input line is "KEY VERSION request|response HEX".
import java.io.*;
import java.nio.ByteBuffer;
import java.util.HexFormat;
import org.apache.kafka.common.message.ApiMessageType;
import org.apache.kafka.common.protocol.*;

public class Messages {
  public static void main(String[] args) throws IOException {
    var input = new BufferedReader(new InputStreamReader(System.in));
    int checked = 0;
    for (String line; (line = input.readLine()) != null; ) {
      var words = line.split(" ", -1);
      var type = ApiMessageType.fromApiKey(Short.parseShort(words[0]));
      var version = Short.parseShort(words[1]);
      if (version > type.highestSupportedVersion(false)) continue;
      var message = words[2].equals("request") ? type.newRequest() : type.newResponse();
      var bytes = ByteBuffer.wrap(HexFormat.of().parseHex(words[3]));
      try {
        message.read(new ByteBufferAccessor(bytes), version);
        if (bytes.hasRemaining()) throw new IllegalStateException(bytes.remaining() + " bytes remain");
        checked++;
      } catch (RuntimeException error) {
        // We accept null in some fields of requests in which Kafka does not.
        var isLenient = words[2].equals("request") && String.valueOf(error.getMessage()).contains("serialized as null");
        if (!isLenient) System.out.println(type.name + " " + version + " " + words[2] + ": " + error.getMessage());
      }
    }
    System.out.println(checked + " checked");
  }
}
