//! The details and examples in the help of each command.
//!
//! Help is not wrapped, so details are broken into lines here. They are also valid Markdown, for the command-line reference.

use super::help::HelpTopic;

/// One topic per command, apart from those in [`super::gray_and_draft_topics`].
pub(super) const TOPICS: &[HelpTopic] = &[
    HelpTopic {
        path: "rollcall",
        details: "Without a command, rollcall runs a node. Settings come from the configuration file, then from\n\
                  `ROLLCALL__SECTION__KEY` environment variables, then from flags; a later source overrides an earlier one.\n\n\
                  Commands contact the nodes in `--http` or `ROLLCALL_HTTP`, or else the node that the same settings describe.\n\
                  For credentials, set `ROLLCALL__ADMIN__TOKEN` to the admin token or to `NAME:SECRET` of an access key, or\n\
                  name a file with `--token-file` or `--config`.",
        examples: &[
            "rollcall",
            "rollcall publish com.example.Echo 10.0.0.7:12200",
            "rollcall subscribe com.example.Echo",
            "rollcall status",
        ],
    },
    HelpTopic {
        path: "rollcall serve",
        details: "By default the node is standalone and listens on localhost only.",
        examples: &[
            "rollcall serve --config /etc/rollcall/rollcall.toml",
            "rollcall serve --cores 2 --data-dir ./data",
        ],
    },
    HelpTopic {
        path: "rollcall check-config",
        details: "Accepts all options of `rollcall serve`, and masks secrets in the output. Warnings go to standard error.\n\
                  Exits with 64 if the configuration is invalid, and with 69 if a node would refuse a TLS file or the content\n\
                  of the data directory. What depends on this host or user is a warning, or with `--strict` an error: ports,\n\
                  addresses, limits, io_uring and access to the data directory. It changes nothing and is safe while a node runs.\n\n\
                  If the file is that of a systemd unit, the unit's variables, flags and credentials apply too.",
        examples: &["rollcall check-config --config /etc/rollcall/rollcall.toml"],
    },
    HelpTopic {
        path: "rollcall watch",
        details: "Prints one line of JSON for each event. A command that fails gets the same event again.\n\
                  If the history no longer reaches back to the saved position, the event is `gap`.",
        examples: &["rollcall watch configs --state configs.json"],
    },
    HelpTopic {
        path: "rollcall config purge",
        details: "The current content, gray versions and drafts stay, so correct them first. It needs the role `administer`.",
        examples: &["rollcall config purge orders.yaml"],
    },
    HelpTopic {
        path: "rollcall journal",
        details: "Prints the segments, record counts, live and dead bytes, and any damage. It only reads, so it is safe\n\
                  while a node uses the directory. An incomplete last write of a killed node does not count as damage.",
        examples: &["rollcall journal rollcall.data --verify"],
    },
    HelpTopic {
        path: "rollcall status",
        details: "Exits with 1 if the cluster is not healthy, and lists the faults on standard error: nodes that are down,\n\
                  unready or degraded, stopped pushes, incomplete slots and missing replicas. The runtime and the\n\
                  warnings are those of the queried node; warnings do not change the exit code.\n\n\
                  Use `--wait` between the steps of a rolling restart: when it exits with 0, you can stop the next node.",
        examples: &["rollcall status", "rollcall status --http 10.0.0.1:9615 --wait 300"],
    },
    HelpTopic {
        path: "rollcall ready",
        details: "Requests `/readyz`, which needs no credentials, and exits with 1 unless the node is ready. Use it as the\n\
                  health check of a container. For the health of the cluster, see `rollcall status`.",
        examples: &["rollcall ready"],
    },
    HelpTopic {
        path: "rollcall top",
        details: "Keys: `q` quits, `s` changes the sort order, `/` filters services, `n` selects the next node.",
        examples: &["rollcall top --http 10.0.0.1:9615"],
    },
    HelpTopic {
        path: "rollcall history",
        details: "Prints the changes of the whole cluster, oldest first, with times in UTC. A key without an admin role\n\
                  gets those of the services that it may subscribe to. To see which version each subscriber has\n\
                  acknowledged, use `rollcall show`.",
        examples: &[
            "rollcall history com.example.Echo --since 2h",
            "rollcall history --address 10.0.0.7",
            "rollcall history --app shop --json",
        ],
    },
    HelpTopic {
        path: "rollcall instance",
        details: "These commands work for instances of every protocol. Each change is an override, which applies to all consumers. It\n\
                  survives re-registration and restarts. It ends when it is lifted, when the provider deregisters, or 60 seconds\n\
                  after the instance is gone, unless an operator pinned it.\n\n\
                  An operator may change any instance, and an access key those that it registered.",
        examples: &[
            "rollcall instance offline com.example.Echo 10.0.0.7:12200",
            "rollcall instance online com.example.Echo 10.0.0.7:12200",
        ],
    },
    HelpTopic {
        path: "rollcall instance list",
        details: "Offline and unhealthy instances are included. The values are those after any override.",
        examples: &["rollcall instance list com.example.Echo"],
    },
    HelpTopic {
        path: "rollcall instance offline",
        details: "The instance stays registered. Use `--pin` to keep it offline through a deploy in which it deregisters.",
        examples: &[
            "rollcall instance offline com.example.Echo 10.0.0.7:12200",
            "rollcall instance offline com.example.Echo 10.0.0.7:12200 --pin",
        ],
    },
    HelpTopic {
        path: "rollcall instance online",
        details: "Changes of its weight and metadata stay.",
        examples: &["rollcall instance online com.example.Echo 10.0.0.7:12200"],
    },
    HelpTopic {
        path: "rollcall instance weight",
        details: "",
        examples: &["rollcall instance weight com.example.Echo 10.0.0.7:12200 0.5"],
    },
    HelpTopic {
        path: "rollcall instance metadata",
        details: "Other entries stay as they are.",
        examples: &[
            "rollcall instance metadata com.example.Echo 10.0.0.7:12200 track=canary --remove debug",
        ],
    },
    HelpTopic {
        path: "rollcall instance lift",
        details: "",
        examples: &["rollcall instance lift com.example.Echo 10.0.0.7:12200"],
    },
    HelpTopic {
        path: "rollcall instance overrides",
        details: "Pinned overrides are listed even while their instance is gone. This command uses the admin API.",
        examples: &["rollcall instance overrides"],
    },
    HelpTopic {
        path: "rollcall config",
        details: "An entry is a text that applications read and listen to, named by namespace, group and dataId. For the\n\
                  settings of a node, see `rollcall check-config`.\n\n\
                  Reading and changing entries needs the admin token, the role `administer`, or an access key with a matching\n\
                  `--read-config` or `--write-config`. Exits with 64 for an invalid name or file, and with 1 if a request fails.",
        examples: &[
            "rollcall config set orders.yaml --file orders.yaml",
            "rollcall config get orders.yaml",
        ],
    },
    HelpTopic {
        path: "rollcall config get",
        details: "A pipe or a file receives the content byte for byte. On a terminal, control characters are escaped.\n\
                  Exits with 1 if the entry does not exist.",
        examples: &[
            "rollcall config get orders.yaml > orders.yaml",
            "rollcall config get orders.yaml --namespace prod --json",
        ],
    },
    HelpTopic {
        path: "rollcall config set",
        details: "The content is stored byte for byte. It must be UTF-8, not empty, and at most 8 MiB. An existing entry keeps\n\
                  its type, application, description and tags unless you give them. Pass secrets in a file or on standard input,\n\
                  because other users of the host can see arguments.\n\n\
                  For compare-and-set, pass the MD5 of the content that you read. The command exits with 1 if it has changed.",
        examples: &[
            "rollcall config set orders.yaml --file orders.yaml",
            "rollcall config set timeout.ms 500 --group ORDERS --if-absent",
            "rollcall config set orders.yaml --if-md5 5d41402abc4b2a76b9719d911017c592 --file orders.yaml",
        ],
    },
    HelpTopic {
        path: "rollcall config delete",
        details: "`rollcall config rollback` restores it. Exits with 1 if the entry does not exist.",
        examples: &["rollcall config delete orders.yaml --namespace prod"],
    },
    HelpTopic {
        path: "rollcall config list",
        details: "Any admin role lists all entries. A key without one lists those that it may read.",
        examples: &["rollcall config list", "rollcall config list orders --namespace prod --json"],
    },
    HelpTopic {
        path: "rollcall config import",
        details: "All files are checked before anything is stored. Entries that are too large, empty or not\n\
                  UTF-8 are named, and stop the import unless you pass `--skip-invalid`. An entry that already exists with the\n\
                  same content, and any attributes that the files name, is no conflict, so it is safe to repeat an interrupted import.",
        examples: &[
            "rollcall config import nacos_config_export.zip --namespace prod --dry-run",
            "rollcall config import nacos_config_export.zip --namespace prod --on-conflict overwrite",
            "rollcall config import nacos.sql",
            "rollcall config import config/ --group DEFAULT_GROUP",
            "rollcall config import config/ --group DEFAULT_GROUP --prune --dry-run",
        ],
    },
    HelpTopic {
        path: "rollcall config sync",
        details: "Copies one way, from the nodes in `--from` to those in `--http`. Gray versions are not copied. An entry that\n\
                  was changed in the target is reported and kept, and a single run then exits with 1. The group ROLLCALL_SYNC\n\
                  of each namespace in the target records what was copied.",
        examples: &[
            "rollcall config sync --from 10.1.0.1 --namespace prod --dry-run",
            "rollcall config sync --from 10.1.0.1,10.1.0.2 --namespace prod --follow --prune",
        ],
    },
    HelpTopic {
        path: "rollcall config export",
        details: "The file has the entries of one namespace, at one moment. Only its owner can read it.\n\
                  Exits with 1 if there is no such entry.",
        examples: &["rollcall config export prod.zip --namespace prod"],
    },
    HelpTopic {
        path: "rollcall config history",
        details: "Each version is one change, with its time, access key, address and any approval. The newest comes first.\n\
                  Version numbers count the changes of all entries, and are the same on every node.",
        examples: &[
            "rollcall config history orders.yaml",
            "rollcall config history --namespace prod --deleted",
        ],
    },
    HelpTopic {
        path: "rollcall config diff",
        details: "Prints changed attributes and a unified diff, or nothing if both sides are the same. Without a version or\n\
                  a file, it shows the last change. Exits with 0 whether or not there are differences.",
        examples: &[
            "rollcall config diff orders.yaml",
            "rollcall config diff orders.yaml 17 21",
            "rollcall config diff orders.yaml --file orders.yaml",
        ],
    },
    HelpTopic {
        path: "rollcall config rollback",
        details: "Writes the earlier content and attributes as a new version. It never deletes: for a deletion, it restores\n\
                  what was deleted. A rollback is a change too, so a second one without a version undoes the first.",
        examples: &[
            "rollcall config rollback orders.yaml",
            "rollcall config rollback orders.yaml 17 --dry-run",
        ],
    },
    HelpTopic {
        path: "rollcall config listeners",
        details: "Asks all nodes, and lists up to 200 listeners. `BETA_ADDRESS` is the address by which a beta or a percentage\n\
                  selects a client, which can differ from that of its connection.",
        examples: &["rollcall config listeners orders.yaml"],
    },
    HelpTopic {
        path: "rollcall drain",
        details: "Prints progress until the node holds no slots. The node stays drained, also after a restart, until you\n\
                  run the command with `--cancel`.",
        examples: &["rollcall drain n3", "rollcall drain n3 --cancel"],
    },
    HelpTopic {
        path: "rollcall forget",
        details: "The node no longer counts as a fault, and its replicas are rebuilt at once. It may still join again.\n\
                  For a meta node, use `rollcall meta remove`.",
        examples: &["rollcall forget n4"],
    },
    HelpTopic { path: "rollcall copies", details: "", examples: &["rollcall copies 3"] },
    HelpTopic {
        path: "rollcall meta",
        details: "Meta nodes store the cluster's membership and settings with Raft. Members change without downtime.",
        examples: &["rollcall meta replace n1 n4"],
    },
    HelpTopic { path: "rollcall meta add", details: "", examples: &["rollcall meta add n4"] },
    HelpTopic { path: "rollcall meta remove", details: "", examples: &["rollcall meta remove n1"] },
    HelpTopic {
        path: "rollcall meta replace",
        details: "",
        examples: &["rollcall meta replace n1 n4"],
    },
    HelpTopic {
        path: "rollcall meta recover",
        details: "Run it without `--yes` against each surviving meta node, then recover from the one with the highest log\n\
                  index. Settings that this node has not received are lost. The other meta nodes can rejoin only with empty\n\
                  data directories.",
        examples: &[
            "rollcall meta recover --http 10.0.0.1:9615",
            "rollcall meta recover --http 10.0.0.1:9615 --yes",
        ],
    },
    HelpTopic {
        path: "rollcall moves",
        details: "",
        examples: &["rollcall moves pause", "rollcall moves resume"],
    },
    HelpTopic {
        path: "rollcall emergency",
        details: "The controls stay in effect after a restart, and need the role `operate`.",
        examples: &["rollcall emergency stop-pushes"],
    },
    HelpTopic {
        path: "rollcall emergency stop-pushes",
        details: "Registrations still succeed. Lookups return the lists from the time of the stop.\n\
                  An application that starts meanwhile may get no list.",
        examples: &["rollcall emergency stop-pushes"],
    },
    HelpTopic {
        path: "rollcall emergency resume-pushes",
        details: "Each use of --only replaces the previous addresses.",
        examples: &[
            "rollcall emergency resume-pushes --only 10.0.0.7",
            "rollcall emergency resume-pushes",
        ],
    },
    HelpTopic {
        path: "rollcall emergency disable-client",
        details: "It also applies to clients that connect later. Persistent instances belong to no client.\n\
                  To hide one of those, or a single provider, use `rollcall instance offline`.",
        examples: &["rollcall emergency disable-client 10.0.0.7 --app pay"],
    },
    HelpTopic {
        path: "rollcall emergency enable-client",
        details: "Pass the arguments that disabled the client.",
        examples: &["rollcall emergency enable-client 10.0.0.7 --app pay"],
    },
    HelpTopic {
        path: "rollcall emergency disabled-clients",
        details: "",
        examples: &["rollcall emergency disabled-clients"],
    },
    HelpTopic {
        path: "rollcall last-ref-time",
        details: "A Nacos client ignores a list whose `lastRefTime` is lower than the last one that it saw. `legacy` values are\n\
                  higher, so restart the running Nacos clients after you switch to `milliseconds`.",
        examples: &["rollcall last-ref-time", "rollcall last-ref-time milliseconds"],
    },
    HelpTopic {
        path: "rollcall center",
        details: "Subscribers with scope `global` also receive the publishers of remote data centers. Nacos, `/v1` and DNS\n\
                  consumers receive them during a failover.",
        examples: &["rollcall center add west http://10.1.0.1,http://10.1.0.2"],
    },
    HelpTopic {
        path: "rollcall center add",
        details: "With `http://`, the listed nodes are asked for the current session servers of that data center. Without\n\
                  it, the addresses are the session servers themselves.\n\n\
                  `--failover` takes the patterns of access keys, and replaces the stored ones. Without it, they are kept.\n\
                  The data center that got its patterns first is preferred.\n\n\
                  Addresses of this cluster, or of two clusters, are refused.\n\
                  An address that cannot be verified is accepted with a warning. So is a second name for one cluster, but only one is served.",
        examples: &[
            "rollcall center add west http://10.1.0.1,http://10.1.0.2",
            "rollcall center add west http://10.1.0.1,http://10.1.0.2 --failover 'orders*'",
        ],
    },
    HelpTopic {
        path: "rollcall center list",
        details: "A list counts once for each session node that follows it. The cause of each problem follows the table, with\n\
                  its age and the affected nodes. The exit code does not depend on the state.",
        examples: &["rollcall center list"],
    },
    HelpTopic {
        path: "rollcall center pause",
        details: "No consumer gets its instances, and services that have failed over to it return to their local lists.",
        examples: &["rollcall center pause west"],
    },
    HelpTopic {
        path: "rollcall center resume",
        details: "",
        examples: &["rollcall center resume west"],
    },
    HelpTopic {
        path: "rollcall center remove",
        details: "",
        examples: &["rollcall center remove west"],
    },
    HelpTopic {
        path: "rollcall backup",
        details: "The backup holds switches, the blacklist, persistent data, access keys, disabled clients and config\n\
                  entries. It does not hold the registrations of connected clients. A failure keeps the previous file.\n\n\
                  The command fails unless you may read all config entries and passwords.",
        examples: &["rollcall backup operators.json"],
    },
    HelpTopic {
        path: "rollcall restore",
        details: "Settings and entries that are not in the backup stay unchanged. It is safe to repeat an interrupted restore.\n\
                  Keys, roles, secrets and passwords that were removed or replaced after the backup are skipped and named.\n\
                  The command warns before it changes the secret of a key, and after it changes permissions or replaces a value.\n\
                  It does not ask for confirmation, so run it with --dry-run first.\n\n\
                  The file may instead hold one or more responses of SOFARegistry to `GET /persistentData/query`.",
        examples: &[
            "rollcall restore operators.json --dry-run",
            "rollcall restore operators.json",
            "rollcall restore operators.json --entry orders.yaml --namespace prod",
        ],
    },
    HelpTopic {
        path: "rollcall import-nacos",
        details: "Copies namespaces, config entries, users, service settings, persistent instances and offline states. It never\n\
                  writes to Nacos or overwrites a change made in Rollcall, so it is safe to repeat. It lists what it could not\n\
                  copy, and then exits with 1. It needs the admin role `administer`.\n\n\
                  Before a move, set `pushVersion` to 99.0.0 for each client language in Nacos, which would otherwise push\n\
                  shrinking lists to 1.x clients by UDP. Leave `pushEnabled` on. Start --follow with all nodes in --http,\n\
                  wait for `Following Nacos`, and switch the clients once --verify exits with 0.\n\n\
                  An instance is waiting while it has a placeholder, moved once it has registered in Rollcall, and lost if\n\
                  it left Nacos without doing so, unless its service is still running only there. At `0 placeholders`, check\n\
                  the lost ones. Stop the command, then Nacos.",
        examples: &[
            "rollcall import-nacos http://10.9.0.1:8848/nacos --password-file nacos.txt --dry-run",
            "rollcall import-nacos http://10.9.0.1:8848/nacos --follow --http 10.0.0.1,10.0.0.2,10.0.0.3",
            "rollcall import-nacos http://10.9.0.1:8848/nacos --password-file nacos.txt --verify",
        ],
    },
    HelpTopic {
        path: "rollcall export-sofaregistry",
        details: "SOFARegistry cannot list its values. The command exports the blacklist and the values that connected\n\
                  clients watch; name any others with --id. It stores nothing in SOFARegistry.",
        examples: &["rollcall export-sofaregistry 10.9.0.1,10.9.0.2 --output old.json"],
    },
    HelpTopic {
        path: "rollcall access",
        details: "Until the first key is created, any client that is allowed to connect may publish and subscribe to any service.",
        examples: &[
            "rollcall access add-key orders --publish 'com.example.Orders*' --subscribe '*'",
        ],
    },
    HelpTopic {
        path: "rollcall access add-key",
        details: "A SERVICE or an ENTRY is `dataId`, `dataId#@#namespace` or `dataId#@#namespace#@#group`. The default namespace is `public`.\n\
                  `*` matches any text. An existing key keeps its secret, and loses the permissions that you omit.\n\
                  With only --password-file, it keeps its permissions and its admin role.\n\
                  A different password replaces its secret at once; `rotate-key` allows an overlap.\n\
                  The first key locks out clients without a key, unless a key named `anonymous` admits them.\n\n\
                  Each admin role includes the previous one: `read` views clients and settings, `operate` changes switches,\n\
                  clients and rebalancing, and `administer` changes keys, nodes and data centers. Only `administer` includes\n\
                  the content of config entries. Over HTTP, send the key as\n\
                  `Authorization: Bearer NAME:SECRET`, or use a client certificate with the key's name.",
        examples: &[
            "rollcall access add-key orders --publish 'com.example.Orders*' --subscribe '*'",
            "rollcall access add-key deploy --read-config 'orders*#@#prod' --write-config 'orders*#@#prod'",
            "rollcall access add-key dashboard --may read",
        ],
    },
    HelpTopic {
        path: "rollcall access rotate-key",
        details: "The previous secret and its tokens work until the overlap ends, in at most 30 days. Then the clients that\n\
                  still use them are cut off. The permissions stay. After a leak, use --overlap 0.",
        examples: &[
            "rollcall access rotate-key orders --overlap 24h",
            "rollcall access rotate-key orders --overlap 7d --password-file password.txt",
        ],
    },
    HelpTopic {
        path: "rollcall access accept-nacos-tokens",
        details: "Running Nacos clients keep their token for up to five hours. The file holds the value of\n\
                  `nacos.core.auth.plugin.nacos.token.secret.key`. The published default keys of Nacos are refused.",
        examples: &["rollcall access accept-nacos-tokens --key-file nacos.key --until 6h"],
    },
    HelpTopic {
        path: "rollcall access refuse-nacos-tokens",
        details: "The clients that have authenticated with such a token are cut off.",
        examples: &["rollcall access refuse-nacos-tokens"],
    },
    HelpTopic {
        path: "rollcall access remove-key",
        details: "The registry stays closed after the removal of its last key. To open it, give the key `anonymous` permissions.",
        examples: &["rollcall access remove-key orders"],
    },
    HelpTopic { path: "rollcall access list", details: "", examples: &["rollcall access list"] },
    HelpTopic {
        path: "rollcall access list-roles",
        details: "",
        examples: &["rollcall access list-roles"],
    },
    HelpTopic {
        path: "rollcall access add-user",
        details: "",
        examples: &["rollcall access add-user ann --role shop --password-file password.txt"],
    },
    HelpTopic {
        path: "rollcall access reset-password",
        details: "",
        examples: &["rollcall access reset-password ann --password-file password.txt"],
    },
    HelpTopic {
        path: "rollcall access remove-user",
        details: "",
        examples: &["rollcall access remove-user ann"],
    },
    HelpTopic {
        path: "rollcall access add-role",
        details: "A resource is `NAMESPACE:GROUP:` followed by `*`, `naming/SERVICE` or `config/DATA_ID`, and `*` matches any text.\n\
                  The other options take the patterns of `add-key`. A role that exists keeps its members.",
        examples: &[
            "rollcall access add-role shop --permission 'rw:shop:*:*' --permission 'r:public:*:naming/*'",
        ],
    },
    HelpTopic {
        path: "rollcall access remove-role",
        details: "",
        examples: &["rollcall access remove-role shop"],
    },
    HelpTopic {
        path: "rollcall access bind",
        details: "",
        examples: &["rollcall access bind ann shop"],
    },
    HelpTopic {
        path: "rollcall access unbind",
        details: "",
        examples: &["rollcall access unbind ann shop"],
    },
    HelpTopic {
        path: "rollcall tls",
        details: "Use these commands if you have no certificate authority of your own. They change local files only.",
        examples: &["rollcall tls init --name prod --hosts 10.0.0.1,10.0.0.2,10.0.0.3"],
    },
    HelpTopic {
        path: "rollcall tls init",
        details: "Creates one authority for nodes and one for clients, valid for ten years, and certificates for the nodes,\n\
                  an operator and a client, valid for one year. Prints the `[tls]` settings for the nodes.",
        examples: &["rollcall tls init --name prod --hosts 10.0.0.1,10.0.0.2,10.0.0.3"],
    },
    HelpTopic {
        path: "rollcall tls sign",
        details: "The certificate is valid for one year. It replaces the files of an earlier one of the same name, which stays\n\
                  valid unless you revoke the name first. Nodes reload replaced files.",
        examples: &[
            "rollcall tls sign orders",
            "rollcall tls sign node --for node --hosts 10.0.0.1,10.0.0.2,10.0.0.3",
        ],
    },
    HelpTopic {
        path: "rollcall tls revoke",
        details: "Adds the name to the revocation list in `clients-ca.pem`, or in `nodes-ca.pem` for a node. Copy the changed\n\
                  file to every node. Within 2 s, the node closes the name's connections and removes their registrations.\n\
                  A certificate that you sign afterwards is valid.",
        examples: &["rollcall tls revoke orders"],
    },
    HelpTopic {
        path: "rollcall publish",
        details: "The registration has a lease of 10 seconds and is renewed every 3 seconds. If a node fails, the next one\n\
                  takes over. Failed renewals and an expired lease are reported on standard error, and the command keeps trying.\n\
                  SIGTERM or SIGINT deregisters the provider.\n\n\
                  With `--while`, SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 go to all processes of COMMAND instead,\n\
                  and the provider is deregistered when COMMAND exits. Exits with the exit code of COMMAND if that failed (128\n\
                  plus the signal's number if a signal ended it), and otherwise with 1 if a node refused a request.",
        examples: &[
            "rollcall publish com.example.Echo 10.0.0.7:12200",
            "rollcall publish com.example.Echo 10.0.0.7:12200 --http 10.0.0.1,10.0.0.2,10.0.0.3",
            "rollcall publish web 10.0.0.7:8000 --while 'python3 -m http.server 8000'",
        ],
    },
    HelpTopic {
        path: "rollcall subscribe",
        details: "If a node fails, the next one takes over. While none is available, the command reports that it is not\n\
                  subscribed, and retries. It exits with 1 on a refusal, or if it cannot get the first list.",
        examples: &[
            "rollcall subscribe com.example.Echo",
            "rollcall subscribe com.example.Echo --once",
        ],
    },
    HelpTopic {
        path: "rollcall show",
        details: "Unless --group and --namespace name one, all groups and namespaces are searched. A STATE column\n\
                  appears if an instance is offline, unhealthy or overridden. ACKNOWLEDGED is the last version that a\n\
                  subscriber has confirmed.",
        examples: &["rollcall show com.example.Echo"],
    },
    HelpTopic {
        path: "rollcall clients",
        details: "",
        examples: &["rollcall clients --http 10.0.0.1:9603"],
    },
    HelpTopic {
        path: "rollcall who",
        details: "All nodes, groups and namespaces are searched. Exits with 1 if nothing is found.",
        examples: &["rollcall who 10.0.0.7"],
    },
    HelpTopic {
        path: "rollcall list",
        details: "A service outside the default or given group and namespace is followed by the flags that select it.\n\
                  A key without an admin role lists the services that it may publish or subscribe to.",
        examples: &["rollcall list", "rollcall list --address 10.0.0.7 --json"],
    },
    HelpTopic {
        path: "rollcall demo",
        details: "The nodes use the default ports and a temporary data directory. If a port is taken, they use another loopback\n\
                  address, or the demo exits with 1. It never contacts a node that it did not start.\n\n\
                  Providers with metadata start, stop and crash, and config entries change. The demo prints what\n\
                  subscribers receive, and a token for signing in to the console. Press Ctrl-C to stop everything.",
        examples: &["rollcall demo --nodes 3"],
    },
    HelpTopic {
        path: "rollcall version",
        details: "For the versions of the nodes, see `rollcall status`.",
        examples: &["rollcall version"],
    },
    HelpTopic {
        path: "rollcall completions",
        details: "The script completes commands and flags, and asks a node for the names of services, instances, nodes, keys and\n\
                  config entries.",
        examples: &["source <(rollcall completions bash)"],
    },
    HelpTopic {
        path: "rollcall man",
        details: "",
        examples: &["rollcall man | man -l -", "rollcall man --out-dir man1"],
    },
];
