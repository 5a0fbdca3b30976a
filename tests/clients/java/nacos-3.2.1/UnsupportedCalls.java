import com.alibaba.nacos.api.NacosFactory;
import com.alibaba.nacos.api.ai.AiFactory;
import com.alibaba.nacos.api.ai.AiService;
import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.exception.runtime.NacosRuntimeException;
import com.alibaba.nacos.api.lock.model.LockInstance;
import java.util.Properties;
import java.util.concurrent.Callable;

/** Calls features that Rollcall lacks, and prints a line with the outcome of each. The argument is the server. */
public final class UnsupportedCalls {
    public static void main(String[] arguments) {
        try {
            callAll(arguments[0]);
        } catch (NacosException error) {
            error.printStackTrace();
        }
        // The SDK's threads and shutdown hooks would delay the exit.
        Runtime.getRuntime().halt(0);
    }

    private static void callAll(String server) throws NacosException {
        Properties properties = new Properties();
        properties.setProperty("serverAddr", server);
        AiService ai = AiFactory.createAiService(properties);
        report("skill", () -> ai.downloadSkillZip("a"));
        report("lock", () -> NacosFactory.createLockService(properties).lock(new LockInstance("a", 1L, "a")));
    }

    private static void report(String name, Callable<?> call) {
        String outcome;
        try {
            outcome = "returned " + call.call();
        } catch (NacosException error) {
            outcome = error.getErrCode() + " " + error.getMessage();
        } catch (NacosRuntimeException error) {
            outcome = error.getErrCode() + " " + error.getMessage();
        } catch (Exception error) {
            outcome = error.toString();
        }
        System.out.println(name + " " + outcome);
    }
}
