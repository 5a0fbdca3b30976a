package rollcall;

import com.alibaba.cloud.ai.graph.agent.ReactAgent;
import com.alibaba.cloud.ai.mcp.nacos.NacosMcpProperties;
import com.alibaba.cloud.ai.mcp.nacos.service.NacosMcpOperationService;
import com.alibaba.cloud.ai.mcp.register.NacosMcpRegister;
import com.alibaba.cloud.ai.mcp.register.NacosMcpRegisterProperties;
import com.alibaba.nacos.api.exception.NacosException;
import com.google.gson.JsonObject;
import io.modelcontextprotocol.server.McpSyncServer;
import java.io.IOException;
import java.util.List;
import org.springframework.ai.chat.client.ChatClient;
import org.springframework.ai.chat.messages.AssistantMessage;
import org.springframework.ai.chat.model.ChatModel;
import org.springframework.ai.chat.model.ChatResponse;
import org.springframework.ai.chat.model.Generation;
import org.springframework.ai.mcp.server.common.autoconfigure.properties.McpServerProperties;
import org.springframework.ai.mcp.server.common.autoconfigure.properties.McpServerSseProperties;
import org.springframework.ai.mcp.server.common.autoconfigure.properties.McpServerStreamableHttpProperties;
import org.springframework.ai.tool.ToolCallbackProvider;
import org.springframework.ai.tool.annotation.Tool;
import org.springframework.ai.tool.method.MethodToolCallbackProvider;
import org.springframework.boot.Banner;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;

/** Runs a Spring AI Alibaba application that is both an MCP server and an A2A agent. Its chat model is a stub. */
public final class SpringAiDriver extends Commanded {
    public static final class Tools {
        @Tool(description = "Greets a person")
        public String greet(String name) {
            return "Hello " + name;
        }
    }

    /** The A2A starter configures itself. The two Nacos beans for MCP are those that the library's starter declares. */
    @EnableAutoConfiguration
    @EnableConfigurationProperties({
        NacosMcpProperties.class, NacosMcpRegisterProperties.class, McpServerSseProperties.class, McpServerStreamableHttpProperties.class
    })
    static class Application {
        @Bean
        ReactAgent agent(McpServerProperties server) throws Exception {
            ChatModel model = prompt -> new ChatResponse(List.of(new Generation(new AssistantMessage("Hello"))));
            return ReactAgent.builder().name(server.getName()).chatClient(ChatClient.create(model)).build();
        }

        @Bean
        ToolCallbackProvider tools() {
            return MethodToolCallbackProvider.builder().toolObjects(new Tools()).build();
        }

        @Bean
        NacosMcpOperationService operations(NacosMcpProperties nacos) throws NacosException {
            return new NacosMcpOperationService(nacos.getNacosProperties());
        }

        @Bean
        NacosMcpRegister register(NacosMcpOperationService operations, McpSyncServer server, ApplicationContext context) {
            return new NacosMcpRegister(
                    operations,
                    server.getAsyncServer(),
                    context.getBean(NacosMcpProperties.class),
                    context.getBean(NacosMcpRegisterProperties.class),
                    context.getBean(McpServerProperties.class),
                    context.getBean(McpServerSseProperties.class),
                    context,
                    "mcp-sse");
        }
    }

    public static void main(String[] arguments) throws IOException {
        System.setProperty("org.springframework.boot.logging.LoggingSystem", "none");
        new SpringAiDriver().obey();
    }

    @Override
    boolean perform(JsonObject command) {
        if (!text(command, "do").equals("serve")) {
            throw new IllegalArgumentException("unknown command " + command.get("do"));
        }
        SpringApplicationBuilder application = new SpringApplicationBuilder(Application.class).bannerMode(Banner.Mode.OFF);
        for (String prefix : List.of("spring.ai.alibaba.mcp.nacos.", "spring.ai.alibaba.a2a.nacos.")) {
            application.properties(
                    prefix + "server-addr=" + servers(command),
                    prefix + "username=" + text(command, "user"),
                    prefix + "password=" + text(command, "password"));
        }
        application
                .properties(
                        "server.address=" + text(command, "host"),
                        "server.port=" + text(command, "port"),
                        "spring.ai.mcp.server.name=" + text(command, "name"),
                        "spring.ai.mcp.server.version=" + text(command, "version"),
                        "spring.ai.alibaba.mcp.nacos.register.host=" + text(command, "host"),
                        "spring.ai.alibaba.a2a.server.version=" + text(command, "version"))
                .run();
        return true;
    }
}
