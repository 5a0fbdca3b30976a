package rollcall;

import com.alibaba.nacos.api.NacosFactory;
import com.alibaba.nacos.api.config.listener.ConfigFuzzyWatchChangeEvent;
import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.naming.listener.AbstractFuzzyWatchEventWatcher;
import com.alibaba.nacos.api.naming.listener.FuzzyWatchChangeEvent;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;

/** The names of the services and config entries that match a pattern, as an application learns them from its watchers' events. */
final class NacosFuzzyWatch {
    private static final String GROUP = "DEFAULT_GROUP";

    private final Set<String> services = new ConcurrentSkipListSet<>();
    private final Set<String> entries = new ConcurrentSkipListSet<>();

    /** Returns when the server has finished both first syncs. */
    void start(Properties properties, String pattern) throws NacosException {
        var serviceWatcher = new AbstractFuzzyWatchEventWatcher() {
            @Override
            public void onEvent(FuzzyWatchChangeEvent event) {
                apply(services, event.getChangeType(), event.getServiceName());
            }
        };
        var entryWatcher = new com.alibaba.nacos.api.config.listener.AbstractFuzzyWatchEventWatcher() {
            @Override
            public void onEvent(ConfigFuzzyWatchChangeEvent event) {
                apply(entries, event.getChangedType(), event.getDataId());
            }
        };
        await(NacosFactory.createNamingService(properties).fuzzyWatchWithServiceKeys(pattern, GROUP, serviceWatcher));
        await(NacosFactory.createConfigService(properties).fuzzyWatchWithGroupKeys(pattern, GROUP, entryWatcher));
    }

    Map<String, Set<String>> names() {
        return Map.of("services", services, "entries", entries);
    }

    private static void apply(Set<String> names, String change, String name) {
        if (change.startsWith("DELETE_")) {
            names.remove(name);
        } else {
            names.add(name);
        }
    }

    private static void await(Future<?> sync) {
        try {
            sync.get();
        } catch (InterruptedException | ExecutionException e) {
            throw new IllegalStateException(e);
        }
    }
}
