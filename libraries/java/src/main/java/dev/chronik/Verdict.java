package dev.chronik;

import tools.jackson.databind.JsonNode;

/** The data of {@code chronik-dev verdict --json}. */
public record Verdict(JsonNode data) {
    public boolean passed() {
        return data.path("verdict").asString().equals("pass");
    }

    /** The verdict as the command line prints it. */
    public String text() {
        return data.path("text").asString();
    }
}
