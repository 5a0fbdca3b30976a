package rollcall;

import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.naming.NamingFactory;
import com.alibaba.nacos.api.naming.NamingService;
import com.alibaba.nacos.api.naming.pojo.Instance;
import com.google.gson.JsonObject;
import java.util.Arrays;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.LockSupport;

/** The commands whose lookups overlap other calls. The first lookup of a service subscribes, and later ones read the client's cache. */
final class NacosLookupCommands {
    private static final int THREADS = 8;

    private final ExecutorService threads = Executors.newFixedThreadPool(THREADS);
    private final NacosDriver driver;
    private final Properties properties;
    /** A second client, with its own connection. */
    private NamingService provider;

    NacosLookupCommands(NacosDriver driver, Properties properties) {
        this.driver = driver;
        this.properties = properties;
    }

    void lookUp(String[] services) {
        Arrays.stream(services).map(this::startLookup).toList().forEach(CompletableFuture::join);
    }

    /** Both calls start in one process, because the pipe from the test is too slow to make them collide. */
    void lookUpAndRegister(JsonObject command) throws NacosException {
        if (provider == null) {
            provider = NamingFactory.createNamingService(properties);
        }
        String service = Commanded.text(command, "dataId");
        Instance instance = NacosDriver.instance(Commanded.text(command, "value"));
        CompletableFuture<Void> lookup = startLookup(service);
        LockSupport.parkNanos(command.get("delayUs").getAsLong() * 1_000);
        provider.registerInstance(service, instance);
        lookup.join();
    }

    private CompletableFuture<Void> startLookup(String service) {
        return CompletableFuture.runAsync(() -> driver.say(result(service)), threads);
    }

    private JsonObject result(String service) {
        try {
            return NacosDriver.list("data", service, driver.naming.getAllInstances(service));
        } catch (NacosException | RuntimeException e) {
            JsonObject event = Commanded.event("error");
            event.addProperty("message", service + ": " + e);
            return event;
        }
    }
}
