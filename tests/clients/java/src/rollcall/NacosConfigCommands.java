package rollcall;

import com.alibaba.nacos.api.config.ConfigFactory;
import com.alibaba.nacos.api.config.ConfigService;
import com.alibaba.nacos.api.config.listener.AbstractListener;
import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.client.config.utils.SnapShotSwitch;
import com.google.gson.JsonObject;
import java.util.Properties;

/** The commands for the config client of Nacos. Snapshots are off by default, so every value comes from a server. */
final class NacosConfigCommands {
    private static final String GROUP = "DEFAULT_GROUP";

    private final Commanded driver;
    private ConfigService configs;

    NacosConfigCommands(Commanded driver) {
        this.driver = driver;
    }

    void perform(JsonObject command) throws NacosException {
        String dataId = Commanded.text(command, "dataId");
        switch (command.get("do").getAsString()) {
            case "connect_config" -> connect(command);
            case "get_config" -> report("entry", dataId, configs.getConfig(dataId, GROUP, Calls.TIMEOUT_MS));
            case "publish_config" -> require(publish(dataId, Commanded.text(command, "value"), Commanded.text(command, "casMd5")));
            case "remove_config" -> require(configs.removeConfig(dataId, GROUP));
            case "listen_config" -> configs.addListener(dataId, GROUP, new AbstractListener() {
                @Override
                public void receiveConfigInfo(String content) {
                    report("config", dataId, content);
                }
            });
            default -> throw new IllegalArgumentException("unknown command " + command.get("do"));
        }
    }

    private void connect(JsonObject command) throws NacosException {
        SnapShotSwitch.setIsSnapShot(command.has("snapshots"));
        Properties properties = new Properties();
        properties.setProperty("serverAddr", Commanded.servers(command));
        if (Commanded.text(command, "instance") != null) {
            properties.setProperty("namespace", Commanded.text(command, "instance"));
        }
        if (Commanded.text(command, "user") != null) {
            properties.setProperty("username", Commanded.text(command, "user"));
            properties.setProperty("password", Commanded.text(command, "password"));
        }
        configs = ConfigFactory.createConfigService(properties);
    }

    private boolean publish(String dataId, String content, String casMd5) throws NacosException {
        if (casMd5 == null) {
            return configs.publishConfig(dataId, GROUP, content);
        }
        // This class is also compiled against the 1.x client, which has no compare-and-set.
        try {
            return (Boolean) ConfigService.class
                    .getMethod("publishConfigCas", String.class, String.class, String.class, String.class)
                    .invoke(configs, dataId, GROUP, content, casMd5);
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException(e);
        }
    }

    private static void require(boolean isAccepted) {
        if (!isAccepted) {
            throw new IllegalStateException("the server refused the request");
        }
    }

    private void report(String kind, String dataId, String content) {
        JsonObject event = Commanded.event(kind);
        event.addProperty("name", dataId);
        event.addProperty("value", content == null || content.isEmpty() ? null : content);
        driver.say(event);
    }
}
