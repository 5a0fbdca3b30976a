//! The details and examples in the help of `rollcall config gray` and `rollcall config draft`.

use super::help::HelpTopic;

/// One topic per command, written like those in [`super::topics`].
pub(super) const GRAY_AND_DRAFT_TOPICS: &[HelpTopic] = &[
    HelpTopic {
        path: "rollcall config gray",
        details: "A gray version is other content of an entry, for the clients at some addresses (the beta), those with a tag, or a\n\
                  percentage of all. A client gets the first of these that selects it, or else the ordinary content.",
        examples: &[
            "rollcall config gray start orders.yaml --file orders.yaml --ips 10.0.0.7",
            "rollcall config gray status orders.yaml",
            "rollcall config gray promote orders.yaml",
        ],
    },
    HelpTopic {
        path: "rollcall config gray start",
        details: "Prints how many listeners get the version, and warns if the rule matches nobody. An entry can have one beta,\n\
                  one percentage, and up to 10 gray versions in all.",
        examples: &[
            "rollcall config gray start orders.yaml --file orders.yaml --ips 10.0.0.7,10.0.0.8",
            "rollcall config gray start orders.yaml --file orders.yaml --tag canary",
            "rollcall config gray start orders.yaml --file orders.yaml --percent 10",
        ],
    },
    HelpTopic {
        path: "rollcall config gray status",
        details: "Warns of a rule that matches no listener, and of ordinary content that is newer than a gray version.",
        examples: &["rollcall config gray status orders.yaml"],
    },
    HelpTopic {
        path: "rollcall config gray list",
        details: "Any admin role lists all gray versions. A key without one lists those that it may read.",
        examples: &["rollcall config gray list"],
    },
    HelpTopic {
        path: "rollcall config gray get",
        details: "Exits with 1 if the gray version does not exist.",
        examples: &["rollcall config gray get orders.yaml --tag canary"],
    },
    HelpTopic {
        path: "rollcall config gray diff",
        details: "Prints what a promotion would change, as a unified diff.",
        examples: &["rollcall config gray diff orders.yaml"],
    },
    HelpTopic {
        path: "rollcall config gray widen",
        details: "The version keeps its content and its clients. To select fewer, run `rollcall config gray start` again.",
        examples: &[
            "rollcall config gray widen orders.yaml --ips 10.0.0.9",
            "rollcall config gray widen orders.yaml --percent 50",
        ],
    },
    HelpTopic {
        path: "rollcall config gray promote",
        details: "No client sees the earlier content in between. `rollcall config rollback` restores that content.",
        examples: &[
            "rollcall config gray promote orders.yaml",
            "rollcall config gray promote orders.yaml --tag canary",
        ],
    },
    HelpTopic {
        path: "rollcall config gray stop",
        details: "Exits with 1 if the gray version does not exist.",
        examples: &["rollcall config gray stop orders.yaml --beta"],
    },
    HelpTopic {
        path: "rollcall config draft",
        details: "A draft is proposed content that no client receives. Proposing needs `--propose-config` or `--write-config`.\n\
                  Another user with `--read-config` and `--write-config` reviews it.",
        examples: &[
            "rollcall config draft propose orders.yaml --file orders.yaml",
            "rollcall config draft list",
            "rollcall config draft show orders.yaml",
        ],
    },
    HelpTopic {
        path: "rollcall config draft propose",
        details: "You have one draft for each entry. Only the draft of a new entry can set attributes, such as `--type`.",
        examples: &[
            "rollcall config draft propose orders.yaml --file orders.yaml --note 'Longer timeout'",
        ],
    },
    HelpTopic {
        path: "rollcall config draft list",
        details: "",
        examples: &["rollcall config draft list", "rollcall config draft list --all"],
    },
    HelpTopic {
        path: "rollcall config draft show",
        details: "For a reviewer, it also prints the command that approves exactly this change.",
        examples: &["rollcall config draft show orders.yaml --author alice"],
    },
    HelpTopic {
        path: "rollcall config draft get",
        details: "It needs the permission to read the entry, also for your own draft.",
        examples: &["rollcall config draft get orders.yaml"],
    },
    HelpTopic {
        path: "rollcall config draft approve",
        details: "Exits with 1 if the draft or the entry has changed since the review, so it is safe to repeat.",
        examples: &[
            "rollcall config draft approve orders.yaml --revision 3f786850e387550fdab836ed7e6dc881de23001b --percent 10",
        ],
    },
    HelpTopic {
        path: "rollcall config draft reject",
        details: "The draft stays, with the comment, until it is withdrawn or its author proposes again.",
        examples: &[
            "rollcall config draft reject orders.yaml --revision 3f786850e387550fdab836ed7e6dc881de23001b --comment 'Too long'",
        ],
    },
    HelpTopic {
        path: "rollcall config draft withdraw",
        details: "A reviewer can also withdraw the drafts of others.",
        examples: &["rollcall config draft withdraw orders.yaml"],
    },
];
