package rollcall;

import com.alipay.sofa.registry.client.api.Configurator;
import com.alipay.sofa.registry.client.api.Publisher;
import com.alipay.sofa.registry.client.api.Register;
import com.alipay.sofa.registry.client.api.Subscriber;
import com.alipay.sofa.registry.client.api.model.ConfigData;
import com.alipay.sofa.registry.client.api.model.UserData;
import com.alipay.sofa.registry.client.api.registration.BaseRegistration;
import com.alipay.sofa.registry.client.api.registration.ConfiguratorRegistration;
import com.alipay.sofa.registry.client.api.registration.PublisherRegistration;
import com.alipay.sofa.registry.client.api.registration.SubscriberRegistration;
import com.alipay.sofa.registry.client.provider.AbstractInternalRegister;
import com.alipay.sofa.registry.client.provider.DefaultRegistryClient;
import com.alipay.sofa.registry.client.provider.DefaultRegistryClientConfigBuilder;
import com.alipay.sofa.registry.core.model.BaseRegister;
import com.alipay.sofa.registry.core.model.ScopeEnum;
import com.google.gson.JsonObject;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.util.Base64;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/**
 * Puts the published registry client under the command of a test.
 *
 * <p>Nothing of the client is replaced, so that what a test sees is what an application would see.
 */
public final class Driver extends Commanded {
    private static final String ACCESS_KEY = System.getenv("ACCESS_KEY");
    private static final String SECRET_KEY = System.getenv("SECRET_KEY");

    private final Map<String, Register> registers = new ConcurrentHashMap<>();
    private DefaultRegistryClient client;

    public static void main(String[] arguments) throws IOException {
        new Driver().obey();
    }

    @Override
    boolean perform(JsonObject command) {
        switch (command.get("do").getAsString()) {
            case "connect" -> connect(command);
            case "publish" -> publish(command);
            case "republish" -> ((Publisher) register(command)).republish(values(command));
            case "subscribe" -> subscribe(command);
            case "configure" -> configure(command);
            case "unregister" -> register(command).unregister();
            case "peek" -> peek(command);
            case "acknowledged" -> {
                awaitAcknowledgement(command);
                return false;
            }
            default -> throw new IllegalArgumentException("unknown command " + command.get("do"));
        }
        return true;
    }

    private void connect(JsonObject command) {
        DefaultRegistryClientConfigBuilder config = DefaultRegistryClientConfigBuilder.start()
                .setRegistryEndpoint(text(command, "host"))
                .setRegistryEndpointPort(command.get("port").getAsInt())
                .setZone(text(command, "zone"))
                .setAppName(text(command, "app"))
                // With more threads the client itself may call back an older list after a newer one.
                .setObserverThreadCoreSize(1)
                .setObserverThreadMaxSize(1);
        if (text(command, "instance") != null) {
            config.setInstanceId(text(command, "instance"));
        }
        if (text(command, "dataCenter") != null) {
            config.setDataCenter(text(command, "dataCenter"));
        }
        client = new DefaultRegistryClient(config.build());
        if (ACCESS_KEY != null) {
            client.setAuthManager(Driver::sign);
        }
        client.init();
    }

    /** As `docs/operations/security.md` has it for applications. */
    private static Map<String, String> sign(BaseRegister register) {
        long window = 5 * 60_000;
        String timestamp = Long.toString(System.currentTimeMillis() / window * window);
        String instance = register.getInstanceId() == null ? "" : register.getInstanceId();
        try {
            Mac mac = Mac.getInstance("HmacSHA256");
            mac.init(new SecretKeySpec(SECRET_KEY.getBytes(StandardCharsets.UTF_8), "HmacSHA256"));
            byte[] signature = mac.doFinal((instance + timestamp).getBytes(StandardCharsets.UTF_8));
            return Map.of(
                    "!AccessKey", ACCESS_KEY,
                    "!Timestamp", timestamp,
                    "!Signature", Base64.getEncoder().encodeToString(signature));
        } catch (GeneralSecurityException error) {
            throw new IllegalStateException(error);
        }
    }

    private void publish(JsonObject command) {
        PublisherRegistration registration = new PublisherRegistration(text(command, "dataId"));
        group(registration, command);
        registers.put(text(command, "name"), client.register(registration, values(command)));
    }

    private void subscribe(JsonObject command) {
        String name = text(command, "name");
        SubscriberRegistration registration = new SubscriberRegistration(
                text(command, "dataId"), (dataId, data) -> say(list("data", name, data)));
        group(registration, command);
        String scope = text(command, "scope");
        if (scope != null) {
            registration.setScopeEnum(ScopeEnum.valueOf(scope));
        }
        registers.put(name, client.register(registration));
    }

    private void configure(JsonObject command) {
        String name = text(command, "name");
        ConfiguratorRegistration registration = new ConfiguratorRegistration(
                text(command, "dataId"), (dataId, data) -> say(value("config", name, data)));
        group(registration, command);
        registers.put(name, client.register(registration));
    }

    private void peek(JsonObject command) {
        String name = text(command, "name");
        Register register = register(command);
        say(register instanceof Subscriber subscriber
                ? list("peek", name, subscriber.peekData())
                : value("peek", name, ((Configurator) register).peekData()));
    }

    private void awaitAcknowledgement(JsonObject command) {
        AbstractInternalRegister register = (AbstractInternalRegister) register(command);
        Thread waiting = new Thread(() -> {
            // The client tells nobody; its own question is asked until the answer is yes or the test gives up and closes stdin.
            while (!register.isDone()) {
                try {
                    Thread.sleep(0, 200_000);
                } catch (InterruptedException e) {
                    return;
                }
            }
            answer("done", command, System.nanoTime(), null);
        });
        waiting.setDaemon(true);
        waiting.start();
    }

    private Register register(JsonObject command) {
        Register register = registers.get(text(command, "name"));
        if (register == null) {
            throw new IllegalArgumentException("nothing is named " + command.get("name"));
        }
        return register;
    }

    private static JsonObject list(String kind, String name, UserData data) {
        JsonObject event = event(kind);
        event.addProperty("name", name);
        event.addProperty("localZone", data == null ? null : data.getLocalZone());
        event.add("zones", GSON.toJsonTree(data == null ? null : data.getZoneData()));
        return event;
    }

    private static JsonObject value(String kind, String name, ConfigData data) {
        JsonObject event = event(kind);
        event.addProperty("name", name);
        event.addProperty("value", data == null ? null : data.getData());
        return event;
    }

    private static void group(BaseRegistration registration, JsonObject command) {
        if (text(command, "group") != null) {
            registration.setGroup(text(command, "group"));
        }
    }
}
