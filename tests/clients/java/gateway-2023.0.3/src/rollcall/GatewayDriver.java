package rollcall;

import com.alibaba.cloud.nacos.NacosServiceManager;
import com.alibaba.nacos.api.exception.NacosException;
import com.google.gson.JsonObject;
import java.io.IOException;
import org.springframework.boot.Banner;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ApplicationContext;
import org.springframework.web.client.RestTemplate;

/** Runs Spring Cloud Gateway with the discovery locator. The naming commands use the gateway's own Nacos client. */
public final class GatewayDriver extends NacosDriver {
    private static final int CALL_INTERVAL_MS = 500;

    private String url;
    private Caller caller;

    @EnableAutoConfiguration
    static class Gateway {}

    public static void main(String[] arguments) throws IOException {
        System.setProperty("org.springframework.boot.logging.LoggingSystem", "none");
        new GatewayDriver().obey();
    }

    @Override
    boolean perform(JsonObject command) {
        switch (text(command, "do")) {
            case "connect" -> start(servers(command));
            case "subscribe" -> {
                super.perform(command);
                reportCachedList(command);
            }
            case "keep_calling" -> {
                caller = new Caller(text(command, "name"), values(command));
                caller.begin(CALL_INTERVAL_MS);
            }
            case "calls" -> caller.tellAnswered();
            default -> super.perform(command);
        }
        return true;
    }

    private void start(String servers) {
        ApplicationContext context = new SpringApplicationBuilder(Gateway.class)
                .bannerMode(Banner.Mode.OFF)
                .properties(
                        "spring.application.name=gateway",
                        "server.address=127.0.0.1",
                        "server.port=0",
                        "spring.cloud.gateway.discovery.locator.enabled=true",
                        "spring.cloud.nacos.server-addr=" + servers,
                        "spring.cloud.nacos.username=${ACCESS_KEY:}",
                        "spring.cloud.nacos.password=${SECRET_KEY:}",
                        "spring.cloud.nacos.discovery.register-enabled=false",
                        // At the default of 30 s, few faults would coincide with a refresh of the routes.
                        "spring.cloud.nacos.discovery.watch-delay=1000",
                        "spring.cloud.loadbalancer.cache.enabled=false")
                .run();
        naming = context.getBean(NacosServiceManager.class).getNamingService();
        url = "http://127.0.0.1:" + context.getEnvironment().getProperty("local.server.port");
    }

    /** If the gateway has already subscribed to the service, its SDK may not pass the current list to a second listener. */
    private synchronized void reportCachedList(JsonObject command) {
        try {
            say(list("data", text(command, "name"), naming.selectInstances(text(command, "dataId"), true)));
        } catch (NacosException e) {
            throw new IllegalStateException(e);
        }
    }

    /** Keeps a listener from reporting a newer list between the read of the cached one and its report. */
    @Override
    synchronized void say(JsonObject event) {
        super.say(event);
    }

    /** Calls each service in turn through the gateway. */
    private final class Caller extends Calls {
        private final RestTemplate http = new RestTemplate();
        private final String[] services;
        private int next;

        Caller(String name, String[] services) {
            super(GatewayDriver.this, name);
            this.services = services;
        }

        @Override
        boolean mayCall() {
            return true;
        }

        @Override
        String call() {
            next = (next + 1) % services.length;
            return http.getForObject(url + "/" + services[next] + "/address", String.class);
        }
    }
}
