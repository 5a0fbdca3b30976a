package rollcall;

import com.google.gson.JsonObject;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** Calls a service again and again, and tells what comes of it. */
abstract class Calls implements Runnable {
    /** Long, because a test asks whether a provider is found, not whether a busy machine is quick. */
    static final int TIMEOUT_MS = 10_000;
    private static final int EVERY_MS = 100;

    final String name;
    private final Commanded driver;
    private final ScheduledExecutorService clock = Executors.newSingleThreadScheduledExecutor();
    private final AtomicInteger answered = new AtomicInteger();
    private final Set<String> called = new HashSet<>();

    Calls(Commanded driver, String name) {
        this.driver = driver;
        this.name = name;
    }

    /** Whether there has been anybody to call. */
    abstract boolean mayCall();

    /** The address of whoever answers. */
    abstract String call();

    void begin() {
        begin(EVERY_MS);
    }

    void begin(int intervalMs) {
        clock.scheduleAtFixedRate(this, 0, intervalMs, TimeUnit.MILLISECONDS);
    }

    /** How many were answered since this was asked last. */
    void tellAnswered() {
        JsonObject event = Commanded.event("calls");
        event.addProperty("name", name);
        event.addProperty("answered", answered.getAndSet(0));
        driver.say(event);
    }

    @Override
    public void run() {
        if (!mayCall()) {
            return;
        }
        try {
            String address = call();
            answered.incrementAndGet();
            if (called.add(address)) {
                tell("called", "value", address);
            }
        } catch (RuntimeException e) {
            tell("failure", "message", e.toString());
        }
    }

    private void tell(String kind, String key, String text) {
        JsonObject event = Commanded.event(kind);
        event.addProperty("name", name);
        event.addProperty(key, text);
        driver.say(event);
    }
}
