package rollcall;

/**
 * The Dubbo service of the default register mode. Each mode has its own interface, so that none relies on the mapping of another. They are not
 * nested, because Dubbo ignores mapping changes of an interface whose name contains `$`.
 */
public interface Echo {
    /** The address of the provider. */
    String address();
}
