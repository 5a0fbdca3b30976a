package rollcall;

import com.alibaba.nacos.api.exception.NacosException;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.LockSupport;

/** The commands that share one client between threads, and that continue while servers fail. */
final class NacosThreadCommands {
    private static final long PAUSE_NS = 100_000_000;

    private final ExecutorService threads = Executors.newCachedThreadPool();
    private final NacosDriver driver;

    NacosThreadCommands(NacosDriver driver) {
        this.driver = driver;
    }

    void performConcurrently(JsonObject command) {
        List<CompletableFuture<Void>> calls = new ArrayList<>();
        for (JsonElement part : command.getAsJsonArray("commands")) {
            calls.add(CompletableFuture.runAsync(() -> performUntilDone(part.getAsJsonObject()), threads));
        }
        calls.forEach(CompletableFuture::join);
    }

    void keepLookingUp(JsonObject command) {
        String name = Commanded.text(command, "name");
        String[] services = Commanded.values(command);
        boolean isCached = command.get("cached").getAsBoolean();
        threads.execute(() -> {
            for (int next = 0; ; next = (next + 1) % services.length) {
                lookUp(name, services[next], isCached);
                LockSupport.parkNanos(PAUSE_NS);
            }
        });
    }

    private void performUntilDone(JsonObject command) {
        while (true) {
            try {
                driver.perform(command);
                return;
            } catch (IllegalStateException e) {
                report(e);
                LockSupport.parkNanos(PAUSE_NS);
            }
        }
    }

    private void lookUp(String name, String service, boolean isCached) {
        try {
            driver.say(NacosDriver.list("data", name + "/" + service, driver.naming.getAllInstances(service, isCached)));
        } catch (NacosException | RuntimeException e) {
            // The HTTP SDK throws an unchecked exception if a server dies in the middle of a response.
            report(e);
        }
    }

    private void report(Exception error) {
        JsonObject event = Commanded.event("error");
        event.addProperty("message", error.toString());
        driver.say(event);
    }
}
