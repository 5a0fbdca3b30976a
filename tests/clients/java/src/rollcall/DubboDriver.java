package rollcall;

import com.google.gson.JsonObject;
import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import org.apache.dubbo.config.ApplicationConfig;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.RegistryConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;
import org.apache.dubbo.rpc.model.FrameworkModel;

/**
 * Runs Dubbo applications that provide a service or call it. Each command starts an application that shares nothing with the others. The registry
 * address is also the config center and the metadata center, which is Dubbo's default.
 */
public final class DubboDriver extends Commanded {
    private final Map<String, Caller> callers = new HashMap<>();
    private String registry;

    public static void main(String[] arguments) throws IOException {
        DubboDriver driver = new DubboDriver();
        ErrorReporter.install(driver);
        // A slow test host is no error.
        for (String timeout : new String[] {"timeout", "server.check.timeout", "health.timeout", "channel.capability.negotiation.timeout"}) {
            System.setProperty("nacos.remote.client.grpc." + timeout, "30000");
        }
        driver.obey();
    }

    @Override
    boolean perform(JsonObject command) {
        String name = text(command, "name");
        switch (command.get("do").getAsString()) {
            case "connect" -> registry = "nacos://" + servers(command).replaceFirst(",", "?backup=");
            case "publish" -> provide(command, values(command)[0]);
            case "subscribe" -> {
                Caller caller = new Caller(command);
                callers.put(name, caller);
                caller.begin();
            }
            case "calls" -> callers.get(name).tellAnswered();
            default -> throw new IllegalArgumentException("unknown command " + command.get("do"));
        }
        return true;
    }

    private DubboBootstrap application(JsonObject command) {
        ApplicationConfig application = new ApplicationConfig(text(command, "name"));
        application.setQosEnable(false);
        application.setRegisterMode(text(command, "registerMode"));
        application.setMetadataType(text(command, "metadataType"));
        return DubboBootstrap.newInstance(new FrameworkModel()).application(application).registry(new RegistryConfig(registry));
    }

    private static Class<? extends Echo> serviceInterface(JsonObject command) {
        return switch (String.valueOf(text(command, "registerMode"))) {
            case "instance" -> InstanceEcho.class;
            case "interface" -> InterfaceEcho.class;
            default -> Echo.class;
        };
    }

    private void provide(JsonObject command, String address) {
        String[] hostAndPort = address.split(":");
        ProtocolConfig protocol = new ProtocolConfig("dubbo", Integer.parseInt(hostAndPort[1]));
        protocol.setHost(hostAndPort[0]);
        ServiceConfig<Echo> provided = new ServiceConfig<>();
        provided.setInterface(serviceInterface(command));
        provided.setVersion(text(command, "dataId"));
        provided.setRef(new Provider(address));
        application(command).protocol(protocol).service(provided).start();
    }

    /** Implements the service of every mode. */
    public record Provider(String address) implements InstanceEcho, InterfaceEcho {}

    private final class Caller extends Calls {
        private final Echo service;

        Caller(JsonObject command) {
            super(DubboDriver.this, text(command, "name"));
            ReferenceConfig<Echo> consumer = new ReferenceConfig<>();
            consumer.setInterface(serviceInterface(command));
            consumer.setVersion(text(command, "dataId"));
            consumer.setTimeout(TIMEOUT_MS);
            consumer.setRetries(0);
            application(command).reference(consumer).start();
            this.service = consumer.get();
        }

        @Override
        boolean mayCall() {
            return true;
        }

        @Override
        String call() {
            return service.address();
        }
    }
}
