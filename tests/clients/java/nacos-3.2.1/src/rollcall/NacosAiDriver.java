package rollcall;

import com.alibaba.nacos.api.ai.AiFactory;
import com.alibaba.nacos.api.ai.AiService;
import com.alibaba.nacos.api.ai.listener.AbstractNacosPromptListener;
import com.alibaba.nacos.api.ai.listener.NacosPromptEvent;
import com.alibaba.nacos.api.ai.model.a2a.AgentCard;
import com.alibaba.nacos.api.ai.model.mcp.McpServerBasicInfo;
import com.alibaba.nacos.api.ai.model.mcp.McpToolSpecification;
import com.alibaba.nacos.api.ai.model.prompt.Prompt;
import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.common.utils.JacksonUtils;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.IOException;
import java.util.Map;
import java.util.Properties;

/** Runs the calls that only the Nacos 3 client has: prompts, MCP servers, agent cards and fuzzy watch. */
public final class NacosAiDriver extends Commanded {
    private final NacosFuzzyWatch watch = new NacosFuzzyWatch();
    private AiService ai;

    public static void main(String[] arguments) throws IOException {
        new NacosAiDriver().obey();
    }

    @Override
    boolean perform(JsonObject command) {
        String name = text(command, "name");
        try {
            switch (text(command, "do")) {
                case "connect_ai" -> ai = AiFactory.createAiService(properties(command));
                case "follow_prompt" -> followPrompt(name, command);
                case "release_mcp_server" -> ai.releaseMcpServer(
                        parse(command, "server", McpServerBasicInfo.class), parse(command, "tools", McpToolSpecification.class));
                case "release_agent" -> ai.releaseAgentCard(parse(command, "card", AgentCard.class));
                case "register_endpoints" -> registerEndpoints(name, command);
                case "get_mcp_server" -> reportResult(ai.getMcpServer(name));
                case "get_agent" -> reportResult(ai.getAgentCard(name));
                case "fuzzy_watch" -> watch.start(properties(command), text(command, "pattern"));
                case "watched" -> reportResult(watch.names());
                default -> throw new IllegalArgumentException("unknown command " + command.get("do"));
            }
        } catch (NacosException e) {
            throw new IllegalStateException(e.getErrCode() + " " + e.getErrMsg(), e);
        }
        return true;
    }

    private static Properties properties(JsonObject command) {
        Properties properties = new Properties();
        properties.setProperty("serverAddr", servers(command));
        properties.setProperty("username", text(command, "user"));
        properties.setProperty("password", text(command, "password"));
        return properties;
    }

    private static <T> T parse(JsonObject command, String key, Class<T> type) {
        return JacksonUtils.toObj(command.get(key).toString(), type);
    }

    private void followPrompt(String name, JsonObject command) throws NacosException {
        AbstractNacosPromptListener listener = new AbstractNacosPromptListener() {
            @Override
            public void onEvent(NacosPromptEvent event) {
                reportPrompt(name, event.getPrompt());
            }
        };
        reportPrompt(name, ai.subscribePrompt(text(command, "key"), text(command, "version"), text(command, "label"), listener));
    }

    private void registerEndpoints(String name, JsonObject command) throws NacosException {
        int port = command.get("port").getAsInt();
        ai.registerMcpServerEndpoint(name, text(command, "host"), port, text(command, "version"));
        ai.registerAgentEndpoint(name, text(command, "version"), text(command, "host"), port);
    }

    private void reportPrompt(String name, Prompt prompt) {
        JsonObject event = event("config");
        event.addProperty("name", name);
        event.addProperty("value", prompt == null ? null : prompt.render(Map.of()));
        say(event);
    }

    private void reportResult(Object result) {
        JsonObject event = event("result");
        event.add("result", JsonParser.parseString(JacksonUtils.toJson(result)));
        say(event);
    }
}
