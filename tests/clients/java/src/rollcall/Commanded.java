package rollcall;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;

/**
 * What a test commands: one JSON command a line on stdin, one JSON event a line on stdout.
 *
 * <p>Times are System.nanoTime(), which every process of one host reads from the same clock. Ends when stdin closes, so a dead test leaves
 * no driver behind.
 */
abstract class Commanded {
    static final Gson GSON = new GsonBuilder().serializeNulls().disableHtmlEscaping().create();

    private final PrintStream out = System.out;

    Commanded() {
        // Whatever a client prints must not look like an event.
        System.setOut(System.err);
        System.getProperties().putIfAbsent("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        System.setProperty("org.slf4j.simpleLogger.showDateTime", "true");
        System.setProperty("org.slf4j.simpleLogger.dateTimeFormat", "HH:mm:ss.SSS");
        // Clients keep caches and snapshots in the home directory.
        System.setProperty("user.home", System.getenv().getOrDefault("DRIVER_HOME", System.getProperty("java.io.tmpdir")));
    }

    /** Says whether the command is already done; one that waits answers later by itself. */
    abstract boolean perform(JsonObject command);

    void obey() throws IOException {
        say(event("ready"));
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            JsonObject command = JsonParser.parseString(line).getAsJsonObject();
            long at = System.nanoTime();
            try {
                if (perform(command)) {
                    answer("done", command, at, null);
                }
            } catch (Exception e) {
                answer("failed", command, at, e.toString());
            }
        }
        Runtime.getRuntime().halt(0);
    }

    void answer(String kind, JsonObject command, long at, String message) {
        JsonObject event = new JsonObject();
        event.addProperty("event", kind);
        event.addProperty("at", at);
        event.add("id", command.get("id"));
        event.addProperty("message", message);
        say(event);
    }

    static JsonObject event(String kind) {
        JsonObject event = new JsonObject();
        event.addProperty("event", kind);
        event.addProperty("at", System.nanoTime());
        return event;
    }

    static String text(JsonObject command, String key) {
        JsonElement value = command.get(key);
        return value == null || value.isJsonNull() ? null : value.getAsString();
    }

    /** The `host:port` of each server in a `connect` command, separated by commas. */
    static String servers(JsonObject command) {
        String servers = text(command, "servers");
        return servers != null ? servers : text(command, "host") + ":" + command.get("port").getAsInt();
    }

    static String[] values(JsonObject command) {
        return GSON.fromJson(command.get("values"), String[].class);
    }

    /** One line of ASCII: a lone surrogate has no other spelling that survives a stream of bytes. */
    void say(JsonObject event) {
        String json = GSON.toJson(event);
        StringBuilder line = new StringBuilder(json.length() + 64);
        for (int i = 0; i < json.length(); i++) {
            char unit = json.charAt(i);
            if (unit < 0x7f) {
                line.append(unit);
            } else {
                line.append(String.format("\\u%04x", (int) unit));
            }
        }
        line.append('\n');
        byte[] bytes = line.toString().getBytes(StandardCharsets.US_ASCII);
        synchronized (out) {
            out.write(bytes, 0, bytes.length);
            out.flush();
        }
    }
}
