package rollcall;

import com.google.gson.JsonObject;
import java.util.logging.Handler;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.logging.SimpleFormatter;

/** Sends an `error` event for each line that any library logs at the level ERROR. */
final class ErrorReporter extends Handler {
    private final Commanded driver;

    private ErrorReporter(Commanded driver) {
        this.driver = driver;
    }

    static void install(Commanded driver) {
        Logger.getLogger("").addHandler(new ErrorReporter(driver));
    }

    @Override
    public void publish(LogRecord record) {
        if (record.getLevel().intValue() < Level.SEVERE.intValue()) {
            return;
        }
        String cause = record.getThrown() == null ? "" : " " + record.getThrown();
        JsonObject event = Commanded.event("error");
        event.addProperty("message", record.getLoggerName() + ": " + new SimpleFormatter().formatMessage(record) + cause);
        driver.say(event);
    }

    @Override
    public void flush() {}

    @Override
    public void close() {}
}
