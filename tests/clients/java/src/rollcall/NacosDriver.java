package rollcall;

import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.naming.NamingFactory;
import com.alibaba.nacos.api.naming.NamingMaintainFactory;
import com.alibaba.nacos.api.naming.NamingMaintainService;
import com.alibaba.nacos.api.naming.NamingService;
import com.alibaba.nacos.api.naming.listener.EventListener;
import com.alibaba.nacos.api.naming.listener.NamingEvent;
import com.alibaba.nacos.api.naming.pojo.Instance;
import com.google.gson.JsonObject;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;

/** Puts the published Nacos client under the command of a test. An instance is written as its address, with its metadata behind a question mark. */
public class NacosDriver extends Commanded {
    record Registration(String service, String group, EventListener listener, List<Instance> instances) {}

    private final Map<String, Registration> registrations = new ConcurrentHashMap<>();
    private final Properties properties = new Properties();
    private final NacosConfigCommands configs = new NacosConfigCommands(this);
    private final NacosLookupCommands lookups = new NacosLookupCommands(this, properties);
    private final NacosThreadCommands threads = new NacosThreadCommands(this);
    private NamingMaintainService maintenance;
    NamingService naming;

    public static void main(String[] arguments) throws IOException {
        new NacosDriver().obey();
    }

    @Override
    boolean perform(JsonObject command) {
        try {
            switch (command.get("do").getAsString()) {
                case "connect" -> connect(command);
                case "publish" -> publish(register(command, null), values(command));
                case "republish" -> publish(registration(command), values(command));
                case "subscribe" -> subscribe(command);
                case "unregister" -> unregister(registration(command));
                case "update" -> update(command);
                case "peek" -> peek(command);
                case "services" -> services(command);
                case "look_up" -> lookups.lookUp(values(command));
                case "look_up_and_register" -> lookups.lookUpAndRegister(command);
                case "concurrently" -> threads.performConcurrently(command);
                case "keep_looking_up" -> threads.keepLookingUp(command);
                default -> configs.perform(command);
            }
        } catch (NacosException e) {
            throw new IllegalStateException(e.getErrCode() + " " + e.getErrMsg(), e);
        }
        return true;
    }

    private void connect(JsonObject command) throws NacosException {
        properties.setProperty("serverAddr", servers(command));
        if (text(command, "instance") != null) {
            properties.setProperty("namespace", text(command, "instance"));
        }
        if (text(command, "beatThreads") != null) {
            properties.setProperty("namingClientBeatThreadCount", text(command, "beatThreads"));
        }
        if (System.getenv("ACCESS_KEY") != null) {
            properties.setProperty("username", System.getenv("ACCESS_KEY"));
            properties.setProperty("password", System.getenv("SECRET_KEY"));
        }
        naming = NamingFactory.createNamingService(properties);
    }

    private void publish(Registration registration, String[] values) throws NacosException {
        List<Instance> instances = new ArrayList<>();
        for (String value : values) {
            instances.add(instance(value));
        }
        replace(registration, instances);
        registration.instances.clear();
        registration.instances.addAll(instances);
    }

    /** Each instance is registered and taken back by itself. */
    void replace(Registration registration, List<Instance> instances) throws NacosException {
        for (Instance instance : instances) {
            naming.registerInstance(registration.service, registration.group, instance);
        }
        for (Instance former : registration.instances) {
            if (instances.stream().noneMatch(instance -> instance.toInetAddr().equals(former.toInetAddr()))) {
                naming.deregisterInstance(registration.service, registration.group, former);
            }
        }
    }

    /** Changes an instance that any client registered, as a release tool does. */
    private void update(JsonObject command) throws NacosException {
        if (maintenance == null) {
            maintenance = NamingMaintainFactory.createMaintainService(properties);
        }
        Instance instance = instance(text(command, "value"));
        instance.setEnabled(command.get("enabled").getAsBoolean());
        instance.setWeight(command.get("weight").getAsDouble());
        maintenance.updateInstance(text(command, "dataId"), instance);
    }

    private void subscribe(JsonObject command) throws NacosException {
        String name = text(command, "name");
        boolean isHealthyOnly = Boolean.parseBoolean(text(command, "healthyOnly"));
        EventListener listener = event -> {
            List<Instance> instances = ((NamingEvent) event).getInstances();
            say(list("data", name, instances.stream().filter(it -> it.isHealthy() || !isHealthyOnly).toList()));
        };
        Registration registration = register(command, listener);
        naming.subscribe(registration.service, registration.group, listener);
    }

    private void unregister(Registration registration) throws NacosException {
        if (registration.listener != null) {
            naming.unsubscribe(registration.service, registration.group, registration.listener);
        } else {
            replace(registration, List.of());
        }
    }

    /** Asks the server, not what the client keeps. */
    private void peek(JsonObject command) throws NacosException {
        Registration registration = registration(command);
        List<Instance> instances = naming.getAllInstances(registration.service, registration.group, false);
        say(list("peek", text(command, "name"), instances));
    }

    private void services(JsonObject command) throws NacosException {
        List<String> services = naming.getServicesOfServer(1, 1_000).getData();
        JsonObject event = event("services");
        event.addProperty("name", text(command, "name"));
        event.add("zones", GSON.toJsonTree(Map.of("all", services)));
        say(event);
    }

    private Registration register(JsonObject command, EventListener listener) {
        String group = text(command, "group");
        Registration registration = new Registration(
                text(command, "dataId"), group == null ? "DEFAULT_GROUP" : group, listener, new ArrayList<>());
        registrations.put(text(command, "name"), registration);
        return registration;
    }

    private Registration registration(JsonObject command) {
        Registration registration = registrations.get(text(command, "name"));
        if (registration == null) {
            throw new IllegalArgumentException("nothing is named " + command.get("name"));
        }
        return registration;
    }

    static Instance instance(String text) {
        String[] parts = text.split("\\?", 2);
        int colon = parts[0].lastIndexOf(':');
        Instance instance = new Instance();
        instance.setIp(parts[0].substring(0, colon));
        instance.setPort(Integer.parseInt(parts[0].substring(colon + 1)));
        for (String pair : parts.length == 1 ? new String[0] : parts[1].split("&")) {
            String[] entry = pair.split("=", 2);
            instance.addMetadata(entry[0], entry[1]);
        }
        // One with this among its metadata outlives its client.
        instance.setEphemeral(!instance.getMetadata().containsKey("persistent"));
        instance.setEnabled(!instance.getMetadata().containsKey("disabled"));
        return instance;
    }

    static JsonObject list(String kind, String name, List<Instance> instances) {
        Map<String, List<String>> clusters = new TreeMap<>();
        for (Instance instance : instances) {
            StringBuilder text = new StringBuilder(instance.getIp() + ":" + instance.getPort());
            char between = '?';
            for (Map.Entry<String, String> entry : new TreeMap<>(instance.getMetadata()).entrySet()) {
                text.append(between).append(entry.getKey()).append('=').append(entry.getValue());
                between = '&';
            }
            clusters.computeIfAbsent(instance.getClusterName(), cluster -> new ArrayList<>()).add(text.toString());
        }
        JsonObject event = event(kind);
        event.addProperty("name", name);
        event.add("zones", GSON.toJsonTree(clusters));
        return event;
    }
}
