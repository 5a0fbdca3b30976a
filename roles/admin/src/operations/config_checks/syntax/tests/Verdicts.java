// Reads one Base64 text per line, and prints + if SnakeYAML loads it and - if not.
// The settings are those of Spring Boot's YAML loader.

import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.InputStreamReader;
import java.util.Base64;
import org.yaml.snakeyaml.LoaderOptions;
import org.yaml.snakeyaml.Yaml;
import org.yaml.snakeyaml.constructor.SafeConstructor;

public class Verdicts {
    public static void main(String[] args) {
        new BufferedReader(new InputStreamReader(System.in)).lines()
                .forEach(line -> System.out.print(loads(Base64.getDecoder().decode(line)) ? '+' : '-'));
        System.out.flush();
    }

    private static boolean loads(byte[] text) {
        LoaderOptions options = new LoaderOptions();
        options.setAllowDuplicateKeys(false);
        options.setAllowRecursiveKeys(true);
        options.setMaxAliasesForCollections(Integer.MAX_VALUE);
        try {
            new Yaml(new SafeConstructor(options)).loadAll(new ByteArrayInputStream(text)).forEach(document -> {});
            return true;
        } catch (RuntimeException | StackOverflowError refusal) {
            return false;
        }
    }
}
