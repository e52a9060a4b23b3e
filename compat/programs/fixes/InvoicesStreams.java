import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;

/** Writes an invoice for each order, with Kafka Streams. compat/fixes.py explains the arguments. */
class InvoicesStreams {
    void main(String[] arguments) {
        var mistake = arguments[0];
        var settings = new Properties();
        settings.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        settings.put("application.id", "billing");
        settings.put("state.dir", "state-" + System.getenv("CHRONIK_INSTANCE"));
        if (!mistake.equals("no-transaction")) {
            settings.put("processing.guarantee", "exactly_once_v2");
        }
        var builder = new StreamsBuilder();
        builder.stream("orders", Consumed.with(Serdes.String(), Serdes.String())).to("invoices");
        var streams = new KafkaStreams(builder.build(), settings);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
