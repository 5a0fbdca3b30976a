//! What an upload may cost, and what its response may show.

use super::*;

#[test]
fn the_files_of_an_upload_share_one_limit_on_work() {
    let node = start();
    let admin = Operator::of(&node).with(TOKEN);
    let script = format!(
        "SET @a='xxxxxxxx';{}SET @b=REPLACE(@a,'x','y');",
        "SET @a=CONCAT(@a,@a);".repeat(16)
    );
    let names: Vec<_> = (0..60).map(|number| format!("{number}.sql")).collect();
    let files = Vec::from_iter(names.iter().map(|it| (it.as_str(), script.as_bytes())));

    assert!(!admin.previews(IMPORT, "", &files[..1]).body.contains("too much work"));
    assert_page(&admin.previews(IMPORT, "", &files), 400, "too much work");
}

#[test]
fn a_key_that_may_not_read_an_entry_cannot_tell_a_right_guess() {
    let node = start();
    let admin = Operator::of(&node).with(TOKEN);
    let writer = add_key(admin, "writer", "--may read --write-config *");
    let writer = admin.with(&writer);
    admin.succeeds("config gray start pin 1234 --ips 10.0.0.1", b"");
    // Everything that is returned to a key that guesses this content.
    let answers = |guess: &str| {
        let (zip, mut answers) = (zipped(&[("DEFAULT_GROUP/pin", guess.as_bytes())]), Vec::new());
        let reset = || admin.succeeds("config set pin 1234", b"");
        for policy in ["abort", "skip", "overwrite"] {
            reset();
            let page =
                writer.previews(IMPORT, &format!("onConflict={policy}"), &[("a.zip", &zip)]).body;
            // The checksum covers the guess itself.
            answers.push(page.split("name=\"reviewed\"").next().expect("a part").to_owned());
            for flag in [" --dry-run", ""] {
                let line = format!("config import INPUT --on-conflict {policy}{flag}");
                answers.push(format!("{:?}", writer.run(&line, &zip)));
            }
        }
        let body = format!(r#"{{"content":"{guess}"}}"#);
        reset();
        let data = writer.posts("/api/config/set?dataId=pin", &body).json()["data"].take();
        answers.push(format!("{} {}", data["changed"], data["warnings"]));
        answers
    };

    let (right, wrong) = (answers("1234"), answers("9999"));

    assert_eq!(right, wrong);
    assert!(right[1].contains("you may not read them: 1"), "{}", right[1]);
    let md5 = admin.json("config get pin --json")["md5"].take();
    let md5 = md5.as_str().expect("an MD5");
    writer.fails(&format!("config set pin 1 --if-md5 {md5}"), b"", 1, &["permission to read"]);
    for (path, condition) in [
        ("delete", "ifMd5"),
        ("gray/stop", "gray=beta&ifMd5"),
        ("gray/promote", "gray=beta&replacesMd5"),
    ] {
        let reply = writer.posts(&format!("/api/config/{path}?dataId=pin&{condition}={md5}"), "");
        assert_page(&reply, 403, "permission to read");
    }
}
