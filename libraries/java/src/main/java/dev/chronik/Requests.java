package dev.chronik;

import java.util.ArrayList;

/** Limits a fault to a topic, to a client id or group, or to a number of requests. Each may be null. */
public record Requests(String topic, String client, Integer count) {
    public static final Requests ANY = new Requests(null, null, null);

    String[] flags() {
        var flags = new ArrayList<String>();
        if (topic != null) flags.add("--topic=" + topic);
        if (client != null) flags.add("--client=" + client);
        if (count != null) flags.add("--count=" + count);
        return flags.toArray(String[]::new);
    }
}
