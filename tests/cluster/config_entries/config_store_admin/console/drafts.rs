//! The permissions and conflicts of the console's forms for drafts and percentages, without a script.

use super::*;

const LIST: &str = "/console/configs/drafts";
const DRAFT: &str = "/console/config/draft?dataId=shop&author=ann";
const EDITOR: &str = "/console/config/edit?dataId=shop";
const REVIEW: &str = "/console/config/draft/review";
const PROPOSE: &str = "/console/config/draft/propose";
const PROPOSES: &str = "--read-config shop* --propose-config shop*";
const REVIEWS: &str = "--read-config shop* --write-config shop*";

/// The value of the first field with this name.
#[track_caller]
fn field<'a>(page: &'a Reply, name: &str) -> &'a str {
    let (_, rest) = page.body.split_once(&format!("name=\"{name}\" value=\"")).expect(&page.body);
    rest.split('"').next().unwrap_or_default()
}

/// The field that the button with this text sends.
#[track_caller]
fn button(page: &Reply, text: &str) -> String {
    let (before, _) = page.body.split_once(&format!(">{text}</button>")).expect(&page.body);
    let (_, rest) = before.rsplit_once("name=\"reviewed\" value=\"").expect("a value");
    format!("reviewed={}", rest.split('"').next().unwrap_or_default())
}

/// The fields that name what a page has shown.
#[track_caller]
fn shown(page: &Reply) -> String {
    format!("revision={}&md5={}", field(page, "revision"), field(page, "md5"))
}

#[track_caller]
fn assert_lacks(reply: &Reply, texts: &[&str]) {
    for text in texts {
        assert!(!reply.body.contains(text), "{text}: {reply:?}");
    }
}

impl Operator<'_> {
    /// Opens the editor of `shop`, and returns its fields with this content.
    #[track_caller]
    fn edits(self, content: &str) -> String {
        let editor = self.opens(&format!("{EDITOR}&release=draft"));
        format!("dataId=shop&release=draft&note=my-note&content={content}&{}", shown(&editor))
    }

    #[track_caller]
    fn saves_draft(self, content: &str) {
        assert_page(&self.submits(PROPOSE, &self.edits(content), &[]), 303, "");
    }

    fn decides(self, action: &str, fields: &str) -> Reply {
        self.submits(&DRAFT.replace('?', &format!("/{action}?")), fields, &[])
    }
}

/// A node with the entry `shop`, and the keys of `ann`, who has these permissions, and of the reviewer `bob`.
fn shop(author_flags: &str) -> (Rollcall, [String; 2]) {
    let node = start();
    let admin = Operator::of(&node).with(TOKEN);
    admin.succeeds("config set shop first", b"");
    let keys = [add_key(admin, "ann", author_flags), add_key(admin, "bob", REVIEWS)];
    (node, keys)
}

#[test]
fn a_proposer_cannot_publish_and_only_reviewers_see_the_draft() {
    let (node, keys) = shop(PROPOSES);
    let admin = Operator::of(&node).with(TOKEN);
    let [ann, bob] = keys.each_ref().map(|it| admin.with(it));

    for path in [EDITOR, &format!("{EDITOR}&release=gray"), "/console/config/edit"] {
        let editor = ann.opens(path);
        assert_eq!(field(&editor, "release"), "draft");
        assert_lacks(&editor, &["grayPercent"]);
    }
    let fields = ann.edits("hunter2");
    assert_page(&ann.submits("/console/config/edit", &fields, &[]), 403, "");
    let gray = fields.replace("release=draft", "release=gray&grayPercent=100");
    assert_page(&ann.submits(PROPOSE, &gray, &[]), 400, "a draft selects no clients");
    assert_page(&ann.submits(PROPOSE, "dataId=other&content=kept", &[]), 403, "kept</textarea>");
    ann.saves_draft("hunter2");

    let approval = shown(&bob.opens(DRAFT)) + "&release=all";
    assert_lacks(&ann.opens(DRAFT), &["Approve", "Reject"]);
    assert_page(&ann.decides("approve", &approval), 403, "");
    for (name, flags) in [
        ("proposes", PROPOSES),
        ("reads", "--read-config *"),
        ("writes", "--write-config *"),
        ("operates", "--may operate"),
    ] {
        let key = add_key(admin, name, flags);
        let other = admin.with(&key);
        let pages =
            [LIST, "/console/configs", "/console/config?dataId=shop"].map(|it| other.opens(it));
        let refused = ["approve", "reject", "withdraw"].map(|it| other.decides(it, &approval));
        for reply in refused.iter().chain([&other.opens(DRAFT)]) {
            assert_page(reply, 403, "");
            assert_lacks(reply, &["hunter2", "my-note"]);
        }
        pages.iter().for_each(|it| assert_lacks(it, &["hunter2", "my-note", ">ann<", "1 draft"]));
    }
    assert_page(&bob.opens(LIST), 200, "<ins>+hunter2</ins>");
    assert_eq!(admin.succeeds("config get shop", b""), "first");
    assert_lacks(&ann.opens(LIST), &["Review…"]);
    assert_page(&ann.decides("withdraw", ""), 303, "");
    assert_page(&bob.opens(DRAFT), 200, "Withdrawn by <b>ann</b>");
    assert!(!node.log().concat().contains("hunter2"));
}

#[test]
fn an_approval_covers_only_what_was_shown_and_a_conflict_keeps_the_comment() {
    let (node, keys) = shop(REVIEWS);
    let admin = Operator::of(&node).with(TOKEN);
    let [ann, bob] = keys.each_ref().map(|it| admin.with(it));
    let approve = |page: &Reply, rule: &str| {
        bob.decides("approve", &format!("{}&comment=my-comment&{rule}", shown(page)))
    };
    ann.saves_draft("second");
    let page = bob.opens(DRAFT);
    assert_lacks(&ann.opens(DRAFT), &["Approve"]);
    assert_page(&ann.decides("approve", &(shown(&page) + "&release=all")), 403, "their own drafts");
    for (rule, error) in [
        ("", "needs addresses or a tag"),
        ("release=gray&grayPercent=&betaIps=&grayTag=", "needs addresses or a tag"),
        ("release=all&grayPercent=10", "clear the percentage"),
        ("release=gray&grayPercent=0", "from 1 to 100"),
        ("release=gray&grayPercent=10&grayTag=t", "either"),
        ("release=gray&betaIps=host", "not an IP address"),
    ] {
        assert_page(&approve(&page, rule), 400, error);
    }

    ann.saves_draft("third");
    let page = approve(&page, "release=gray&grayTag=t");
    for text in ["has changed since the review", "<ins>+third</ins>", "my-comment</textarea>"] {
        assert_page(&page, 409, text);
    }
    assert_eq!(field(&page, "grayTag"), "t");
    admin.succeeds("config set shop theirs", b"");
    let page = approve(&page, "release=all");
    for text in ["an approval undoes that", "<del>-theirs</del>", "<ins>+theirs</ins>"] {
        assert_page(&page, 409, text);
    }
    assert_eq!(admin.succeeds("config get shop", b""), "theirs");

    assert_page(&approve(&page, "release=all"), 303, "");
    assert_eq!(admin.succeeds("config get shop", b""), "third");
    assert_page(&approve(&page, "release=all"), 404, "my-comment");
    for path in ["history", "version"] {
        let page = bob.opens(&format!("/console/config/{path}?dataId=shop"));
        assert_page(&page, 200, "Proposed by <b>ann</b>, approved by <b>bob</b>: my-comment");
    }
}

#[test]
fn an_author_keeps_the_text_after_a_rejection_and_brings_an_outdated_draft_up_to_date() {
    const OUTDATED: &str = "an approval undoes that";
    let (node, keys) = shop(PROPOSES);
    let admin = Operator::of(&node).with(TOKEN);
    let [ann, bob] = keys.each_ref().map(|it| admin.with(it));
    let fields = ann.edits("second");
    admin.succeeds("config set shop theirs", b"");
    assert_page(&ann.submits(PROPOSE, &fields, &[]), 303, "");
    assert_page(&bob.opens(LIST), 200, OUTDATED);
    assert_page(&ann.opens(EDITOR), 200, "<ins>+theirs</ins>");

    let fields = ann.edits("merged");
    assert_page(&bob.decides("reject", &(shown(&bob.opens(DRAFT)) + "&comment=why")), 303, "");
    let conflict = ann.submits(PROPOSE, &fields, &[]);
    for text in ["merged</textarea>", "my-note</textarea>", "Rejected by <b>bob</b>: why"] {
        assert_page(&conflict, 409, text);
    }
    let press = |fields: &str, page: &Reply, text: &str| {
        ann.submits(PROPOSE, &format!("{fields}&{}", button(page, text)), &[])
    };
    assert_page(&press(&fields, &conflict, "Submit draft anyway"), 303, "");
    assert_page(&bob.opens(DRAFT), 200, OUTDATED);

    let fields = ann.edits("merged");
    let review = ann.submits(REVIEW, &fields, &[]);
    assert_page(&review, 200, "<del>-first</del>");
    assert_page(&press(&fields, &review, "Submit as up to date"), 303, "");
    let page = bob.opens(DRAFT);
    assert_page(&page, 200, "<ins>+merged</ins>");
    assert_lacks(&page, &[OUTDATED]);
}

#[test]
fn a_proposer_who_may_not_read_sees_no_content_and_the_waiting_drafts_are_paged() {
    let (node, keys) = shop("--propose-config shop*");
    let admin = Operator::of(&node).with(TOKEN);
    let [ann, bob] = keys.each_ref().map(|it| admin.with(it));
    let [existing, absent] = ["shop", "shop-none"].map(|name| {
        let review = ann.submits(REVIEW, &format!("dataId={name}&content=first"), &[]);
        assert_page(&review, 200, "Submit draft");
        review.body.replace(name, "NAME")
    });
    assert_eq!(existing, absent);

    for number in 10..22 {
        let fields = format!("dataId=shop-{number}&type=json&app=cart&content=%7B{number}");
        let done = ann.submits(PROPOSE, &fields, &[]);
        assert_eq!(done.header("location"), Some("/console/configs/drafts?done=true"));
    }

    let own = ann.opens(LIST);
    assert_eq!(own.body.matches("Withdraw draft").count(), 12);
    assert_lacks(&own, &["{10", "name=\"revision\""]);
    let pages = [LIST, &format!("{LIST}?offset=10")].map(|it| bob.opens(it));
    assert_eq!(pages.each_ref().map(|it| it.body.matches(">Review…<").count()), [10, 2]);
    assert_page(&pages[0], 200, "drafts?offset=10");
    assert_page(&pages[1], 200, "This is not valid JSON");
    assert_page(&bob.opens("/console/config?dataId=shop-10"), 200, "Review…");
    let target = "?dataId=shop-10&author=ann";
    let approval = shown(&bob.opens(&format!("/console/config/draft{target}"))) + "&release=all";
    assert_page(
        &bob.submits(&format!("/console/config/draft/approve{target}"), &approval, &[]),
        303,
        "",
    );
    assert_page(&bob.opens("/console/config?dataId=shop-10"), 200, "<dd>cart</dd>");
}

#[test]
fn an_edit_of_a_gray_version_keeps_a_percentage_that_was_raised_meanwhile() {
    const SAVE: &str = "/console/config/edit";
    const GRAY: &str = "dataId=shop&gray=traffic_percentage";
    let node = start();
    let admin = Operator::of(&node).with(TOKEN);
    let raise = |percent: &str| {
        admin.submits(
            "/console/config/gray/widen?dataId=shop",
            &format!("grayPercent={percent}"),
            &[],
        )
    };
    admin.succeeds("config set shop first", b"");
    let start = "dataId=shop&release=gray&grayPercent=10&content=second";
    assert_page(&admin.submits(SAVE, start, &[]), 303, "");
    let editor = admin.opens(&format!("{SAVE}?{GRAY}"));
    let kept =
        ["release", "md5", "base"].map(|it| format!("{it}={}", field(&editor, it))).join("&");
    let save = |percent: u8| {
        admin.submits(SAVE, &format!("dataId=shop&{kept}&content=third&grayPercent={percent}"), &[])
    };

    assert_page(&raise("50"), 303, "");

    assert_page(&raise("20"), 409, "already selects 50%");
    assert_page(&raise("101"), 400, "from 1 to 100");
    assert_page(&save(30), 409, "someone else has changed the percentage");
    assert_page(&save(10), 303, "");
    assert_page(&admin.opens(&format!("/console/config/gray?{GRAY}")), 200, "<ins>+third</ins>");
    for page in [
        admin.opens("/console/configs"),
        admin.previews("/console/configs/delete", "entry=public/DEFAULT_GROUP/shop", &[]),
    ] {
        assert_page(&page, 200, ">50% of the clients<");
    }
    let rollback = admin.opens("/console/config/rollback?dataId=shop&version=2");
    assert_page(&rollback, 200, "<del class=\"went\">50%</del> <ins class=\"came\">10%</ins>");
}

#[test]
fn a_warning_or_a_cut_diff_marks_the_approval_and_names_the_commands_for_drafts() {
    let (node, keys) = shop(PROPOSES);
    let [ann, bob] = keys.each_ref().map(|it| Operator::of(&node).with(it));
    let review = |content: &str| {
        ann.succeeds("config draft propose shop", content.as_bytes());
        let page = bob.opens(DRAFT);
        (page.body.matches("class=\"grave\" name=\"release\"").count(), page)
    };

    assert_eq!(review("second").0, 0);
    let (marked, page) = review("a\nb\u{2060}");
    assert_page(&page, 200, "invisible characters: U+2060 in line 2");
    assert_eq!(marked, 2);
    assert_eq!(review(&"a\n".repeat(3_000)).0, 2);
    let (_, page) = review(&"a".repeat(rollcall_core::limits::CONSOLE_CONFIG_BYTES_MAX + 1));
    for command in ["show", "get"] {
        assert!(page.body.contains(&format!("<code>rollcall config draft {command}</code>")));
    }
}

#[test]
fn an_edit_of_the_note_keeps_the_data_key_of_a_draft() {
    let (node, keys) = shop(PROPOSES);
    let ann = Operator::of(&node).with(&keys[0]);
    ann.succeeds("config draft propose shop second --encrypted-data-key k", b"");

    ann.saves_draft("second");

    let draft = ann.json("config draft show shop --json");
    assert_eq!([&draft["note"], &draft["attributes"]["encryptedDataKey"]], ["my-note", "k"]);
}

#[test]
fn the_draft_of_a_user_who_may_not_read_is_based_on_the_current_content() {
    let (node, keys) = shop("--propose-config shop*");
    let [ann, bob] = keys.each_ref().map(|it| Operator::of(&node).with(it));

    assert_page(&ann.submits(PROPOSE, "dataId=shop&content=second", &[]), 303, "");

    assert_eq!(bob.json("config draft show shop --json")["outdated"], false);
}
