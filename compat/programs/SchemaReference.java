// Answers the questions of compat/schemas/reference.py: one JSON object in each line.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.beans.Expression;
import java.io.*;
import java.math.BigDecimal;
import java.util.*;
import org.apache.avro.*;
import org.apache.avro.generic.*;
import org.apache.avro.io.EncoderFactory;
import org.apache.avro.util.TimePeriod;

public class SchemaReference {
    static final Map<String, String> CONFLUENT = Map.of("JSON", "json.JsonSchema", "PROTOBUF", "protobuf.ProtobufSchema");

    public static void main(String[] arguments) throws Exception {
        var mapper = new ObjectMapper();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            Map<String, Object> response;
            try {
                response = Map.of("answer", answer(mapper.readTree(line)));
            } catch (RuntimeException | StackOverflowError refusal) {
                response = Map.of("refusal", refusal.toString());
            }
            System.out.write(mapper.writeValueAsBytes(response));
            System.out.println();
        }
    }

    static Object answer(JsonNode request) throws Exception {
        JsonNode schema = request.get("schema");
        JsonNode other = request.get("other");
        boolean isAvro = schema.get("format").asText().equals("AVRO");
        return switch (request.get("question").asText()) {
            case "print" -> isAvro ? avro(schema).toString() : call(confluent(schema), "canonicalString");
            case "reads" -> isAvro
                ? SchemaCompatibility.checkReaderWriterCompatibility(avro(schema), avro(other)).getResult().getIncompatibilities()
                    .isEmpty()
                : ((List<?>) call(confluent(schema), "isBackwardCompatible", confluent(other))).isEmpty();
            case "encode" -> encode(avro(schema), other);
            default -> throw new IOException("unknown question");
        };
    }

    // With the settings of Confluent's registry for a new schema.
    static Schema avro(JsonNode schema) {
        var parser = new Schema.Parser(NameValidator.STRICT_VALIDATOR).setValidateDefaults(true);
        schema.get("imports").forEach(text -> parser.parse(text.asText()));
        return parser.parse(schema.get("text").asText());
    }

    // By reflection, because these libraries are optional.
    static Object confluent(JsonNode schema) throws Exception {
        var imports = new LinkedHashMap<String, String>();
        schema.get("imports").properties().forEach(entry -> imports.put(entry.getKey(), entry.getValue().asText()));
        String format = schema.get("format").asText();
        var type = Class.forName("io.confluent.kafka.schemaregistry." + CONFLUENT.get(format));
        String text = schema.get("text").asText();
        Object parsed = format.equals("JSON")
            ? call(type, "new", text, List.of(), imports, 1)
            : call(type, "new", text, List.of(), imports, 1, "default");
        call(parsed, "validate", false);
        return parsed;
    }

    static Object call(Object target, String method, Object... arguments) throws Exception {
        return new Expression(target, method, arguments).getValue();
    }

    static byte[] encode(Schema schema, JsonNode value) throws IOException {
        var model = new GenericData();
        model.addLogicalTypeConversion(new Conversions.DecimalConversion());
        model.addLogicalTypeConversion(new Conversions.BigDecimalConversion());
        model.addLogicalTypeConversion(new Conversions.UUIDConversion());
        model.addLogicalTypeConversion(new Conversions.DurationConversion());
        Object datum = switch (schema.getLogicalType().getName()) {
            case "uuid" -> UUID.fromString(value.asText());
            case "duration" ->
                TimePeriod.of(value.get("months").asLong(), value.get("days").asLong(), value.get("milliseconds").asLong());
            default -> new BigDecimal(value.asText());
        };
        var bytes = new ByteArrayOutputStream();
        new GenericDatumWriter<>(schema, model).write(datum, EncoderFactory.get().directBinaryEncoder(bytes, null));
        return bytes.toByteArray();
    }
}
