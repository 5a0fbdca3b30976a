package rollcall.bench;

import com.alibaba.nacos.NacosServerBasicApplication;
import com.alibaba.nacos.NacosServerWebApplication;
import com.alibaba.nacos.core.listener.startup.NacosStartUp;
import com.alibaba.nacos.core.listener.startup.NacosStartUpManager;
import com.alibaba.nacos.naming.remote.udp.UdpConnector;
import com.alibaba.nacos.sys.env.DeploymentType;
import com.alibaba.nacos.sys.env.EnvUtil;
import io.grpc.ServerBuilder;
import io.grpc.ServerProvider;
import io.grpc.ServerRegistry;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import java.net.DatagramSocket;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.builder.SpringApplicationBuilder;

/** Starts Nacos without its console. The published jars lack the module with the main class. */
public final class Launcher {
    public static void main(String[] arguments) throws Exception {
        ServerRegistry.getDefaultRegistry().register(new LoopbackServers());
        EnvUtil.setDeploymentType(DeploymentType.SERVER);

        NacosStartUpManager.start(NacosStartUp.CORE_START_UP_PHASE);
        var core = new SpringApplicationBuilder(NacosServerBasicApplication.class);
        var context = core.web(WebApplicationType.NONE).run(arguments);
        moveToLoopback(context.getBean(UdpConnector.class));

        NacosStartUpManager.start(NacosStartUp.WEB_START_UP_PHASE);
        new SpringApplicationBuilder(NacosServerWebApplication.class).parent(context).run(arguments);
    }

    /** The socket for UDP pushes is bound to all addresses, and has no setting for that. */
    private static void moveToLoopback(UdpConnector connector) throws Exception {
        var field = UdpConnector.class.getDeclaredField("udpSocket");
        field.setAccessible(true);
        try (var _ = (DatagramSocket) field.get(connector)) {
            field.set(connector, new DatagramSocket(0, InetAddress.getLoopbackAddress()));
        }
    }

    /** The Raft library listens on all addresses, and has no setting for that. */
    private static final class LoopbackServers extends ServerProvider {
        @Override
        protected boolean isAvailable() {
            return true;
        }

        @Override
        protected int priority() {
            return 10;
        }

        @Override
        protected ServerBuilder<?> builderForPort(int port) {
            return NettyServerBuilder.forAddress(new InetSocketAddress(InetAddress.getLoopbackAddress(), port));
        }
    }
}
