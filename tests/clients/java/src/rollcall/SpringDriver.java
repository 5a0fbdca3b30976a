package rollcall;

import com.google.gson.JsonObject;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestTemplate;

/** Puts Spring Cloud, which knows providers from Spring Cloud Alibaba and its Nacos client, under the command of a test: a process provides a service
 * or calls it. */
public final class SpringDriver extends Commanded {
    private final Map<String, Caller> callers = new HashMap<>();
    private String registry;

    /** The service: whoever is called tells its address. */
    @EnableAutoConfiguration
    @RestController
    @Import(Greeting.class)
    static class Provider {
        private final Environment environment;
        private final DiscoveryClient discovery;

        Provider(Environment environment, DiscoveryClient discovery) {
            this.environment = environment;
            this.discovery = discovery;
        }

        @GetMapping("/instances/{service}")
        List<String> instances(@PathVariable("service") String service) {
            return discovery.getInstances(service).stream().map(it -> it.getHost() + ":" + it.getPort()).sorted().toList();
        }

        @GetMapping("/address")
        String address() {
            return environment.getProperty("server.address") + ":" + environment.getProperty("server.port");
        }
    }

    /** Serves a value of the imported configuration. Spring replaces the bean when the configuration changes. */
    @RefreshScope
    @RestController
    static class Greeting {
        @Value("${greeting:none}")
        private String greeting;

        @GetMapping("/greeting")
        public Map<String, String> greeting() {
            return Map.of("greeting", greeting);
        }
    }

    /** Whoever calls it knows its name alone. */
    @EnableAutoConfiguration
    static class Consumer {
        @Bean
        @LoadBalanced
        RestTemplate calls() {
            return new RestTemplate();
        }
    }

    public static void main(String[] arguments) throws IOException {
        System.setProperty("org.springframework.boot.logging.LoggingSystem", "none");
        new SpringDriver().obey();
    }

    @Override
    boolean perform(JsonObject command) {
        String name = text(command, "name");
        switch (command.get("do").getAsString()) {
            case "connect" -> registry = servers(command);
            case "publish" -> provide(text(command, "dataId"), values(command)[0]);
            case "subscribe" -> {
                Caller caller = new Caller(name, text(command, "dataId"));
                callers.put(name, caller);
                caller.begin();
            }
            case "calls" -> callers.get(name).tellAnswered();
            default -> throw new IllegalArgumentException("unknown command " + command.get("do"));
        }
        return true;
    }

    private SpringApplicationBuilder application(Class<?> what) {
        return new SpringApplicationBuilder(what)
                .bannerMode(org.springframework.boot.Banner.Mode.OFF)
                .properties("spring.cloud.nacos.server-addr=" + registry);
    }

    private void provide(String service, String address) {
        String[] hostAndPort = address.split(":");
        application(Provider.class)
                .properties(
                        "spring.application.name=" + service,
                        "spring.config.import=nacos:" + service + ".yaml",
                        "server.address=" + hostAndPort[0],
                        "server.port=" + hostAndPort[1],
                        "management.endpoints.web.exposure.include=serviceregistry",
                        "spring.cloud.nacos.discovery.ip=" + hostAndPort[0])
                .run();
    }

    private final class Caller extends Calls {
        private final RestTemplate calls;
        private final String service;

        Caller(String name, String service) {
            super(SpringDriver.this, name);
            this.service = service;
            // Without its cache a new provider is called as soon as the Nacos client knows it.
            calls = application(Consumer.class)
                    .web(WebApplicationType.NONE)
                    .properties(
                            "spring.application.name=tests",
                            "spring.cloud.nacos.config.enabled=false",
                            "spring.cloud.nacos.discovery.register-enabled=false",
                            "spring.cloud.loadbalancer.cache.enabled=false")
                    .run()
                    .getBean(RestTemplate.class);
        }

        @Override
        boolean mayCall() {
            return true;
        }

        @Override
        String call() {
            return calls.getForObject("http://" + service + "/address", String.class);
        }
    }
}
