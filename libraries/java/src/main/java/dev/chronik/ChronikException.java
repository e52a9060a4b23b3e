package dev.chronik;

import java.util.List;
import java.util.stream.Collectors;

/** A failed command. */
public final class ChronikException extends RuntimeException {
    private final String code;
    private final List<String> hints;

    ChronikException(String code, String message, List<String> hints) {
        super(message + hints.stream().map(hint -> "\nhint: " + hint).collect(Collectors.joining()));
        this.code = code;
        this.hints = List.copyOf(hints);
    }

    /** An error code of the command line, such as "NO_TOPIC". */
    public String code() {
        return code;
    }

    public List<String> hints() {
        return hints;
    }
}
