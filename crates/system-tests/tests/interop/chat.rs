//! The JGroups Chat demo and `rgroups chat` in one group.

use crate::peer::Peer;
use crate::test_group::TestGroup;

#[test]
#[ignore = "needs JGroups"]
fn chat_interoperates_with_the_jgroups_demo() {
    let world = TestGroup::new("udp");
    let mut java = world.jvm(&["-Dfile.encoding=UTF-8", "-Dsun.stdout.encoding=UTF-8"]);
    java.args(["org.jgroups.demos.Chat", "-props", "udp.xml", "-name", "J"]);
    let java = Peer::start("J", java);
    java.expect_line("** view: [J|0] (1) [J]");
    let rust = world.command("chat", "chat", "R", &[]);
    java.expect_line("** view: [J|1] (2) [J, R]");
    rust.expect_line("** view [J|1] (2) [J, R]");
    java.send_line("good morning");
    rust.expect_line("[J] good morning");
    rust.send_line("Grüße, 你好");
    java.expect_line("[R]: Grüße, 你好");
    rust.expect_line("[R] Grüße, 你好");
    // A payload of plain bytes is also shown as text.
    let sender = world.command("send", "chat", "S", &["--members", "3", "--", "plain text"]);
    rust.expect_line("[S] plain text");
    drop(sender);
}
