//! Tests the chat in two browsers, which use different instances.
//!
//! Each instance is this test binary, which runs the example's `main`.

use rgroups_test_support::{Browser, Proc, TIMEOUT, eventually};
use std::net::TcpListener;
use std::process::Command;

#[test]
#[ignore = "entry point of child processes"]
fn instance() {
    if std::env::var_os("ROOMS_SEEDS").is_some() {
        crate::main().expect("the instance runs");
    }
}

/// Starts an instance, and returns it with the URL of its page.
fn start(seed_port: u16) -> (Proc, String) {
    let mut command = Command::new(std::env::current_exe().expect("a path"));
    command.args(["--exact", "tests::instance", "--ignored", "--nocapture"]);
    command.env("ROOMS_HTTP", "127.0.0.1:0").env("ROOMS_VOTERS", "1");
    command
        .env("ROOMS_SEEDS", format!("127.0.0.1:{seed_port}"))
        .env("ROOMS_PORT", seed_port.to_string());
    let mut instance = Proc::start_command(command);
    let mut url = None;
    eventually(TIMEOUT, || {
        url = instance.lines().iter().find_map(|line| Some(line.split_once("open ")?.1.to_owned()));
        url.is_some()
    });
    (instance, url.expect("the instance prints its URL"))
}

#[test]
#[ignore = "needs Chromium"]
fn users_at_two_instances_share_a_room_and_see_who_is_online() {
    let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    let port = free.expect("a free port").port();
    let ((_first, first_url), (second, second_url)) = (start(port), start(port));
    let (ada, bob) = (Browser::start(), Browser::start());
    let say = |browser: &Browser, text: &str| browser.type_text("//input", &format!("{text}\n"));

    ada.open(&format!("{first_url}?room=tea&user=ada"));
    ada.await_text("#online", "Online: ada.");
    bob.open(&format!("{second_url}?room=tea&user=bob"));
    for browser in [&ada, &bob] {
        browser.await_text("#online", "Online: ada, bob.");
    }
    say(&ada, "<b>hello</b>");
    bob.await_text("li", "ada: <b>hello</b>");
    say(&bob, "hi");
    ada.await_text("li", "bob: hi");

    bob.open(&format!("{second_url}?room=coffee&user=bob"));
    bob.await_text("#online", "Online: bob.");
    ada.await_text("#online", "Online: ada.");
    say(&bob, "another room");
    bob.await_text("li", "bob: another room");

    bob.open(&format!("{second_url}?room=tea&user=bob"));
    bob.await_text("#online", "Online: ada, bob.");
    say(&bob, "back");
    ada.await_text("li", "bob: back");
    assert_eq!(ada.texts("li"), ["ada: <b>hello</b>", "bob: hi", "bob: back"]);

    // Dropping the process kills it.
    drop(second);
    ada.await_text("#online", "Online: ada.");
    ada.await_text("li", "some messages may be missing");
    assert_eq!(ada.console(), serde_json::json!([]));
}
