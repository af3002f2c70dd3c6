//! The cluster page of `up` in a real browser.

use crate::RGROUPS;
use crate::operations::page_url;
use crate::up::Up;
use rgroups_test_support::Browser;
use rgroups_test_support::{Net, TIMEOUT, eventually};
use serde_json::json;

const MARKUP: &str = "<img src=x onerror=alert(1)>";

#[test]
#[ignore = "needs Chromium"]
fn page_shows_faults_and_their_reasons() {
    let browser = Browser::start();
    let net = Net::udp(RGROUPS);
    let mut up = Up::start(&net, "page", &["--nodes=4", "--http=0"]);
    let url = page_url(&mut up.proc);
    browser.open(&url);
    let inject = |member: &str, fault: &str| {
        browser.click(&format!("//tr[.//button[.='{member}']]//button[.='{fault}']"));
    };
    let members = || browser.texts("#members button.name");
    browser.await_text("h1", "All 4 members agree on view A|3");
    browser.await_text("#headline p", "3 of 3 reachable");
    browser.await_text("#members td", "◆");

    inject("D", "Kill");
    browser.await_text("#removed p", "suspected by C: its monitor connection broke");
    browser.await_text("#timeline tr", "D removed: suspected by C: ");
    assert_eq!(members(), ["A", "B", "C"]);

    inject("C", "Partition");
    browser.await_text("h1", "Split into 2 groups: A, B / C");
    assert_eq!(browser.texts("#graph figure").len(), 2);
    browser.await_text("#members tr:last-child .badge.bad", "isolated");
    browser.await_text(".problem", "without a majority of the members: C");
    browser.click("//button[.='Heal']");
    browser.await_text("#timeline tr", "2 groups merged");
    browser.await_text("h1", "All 3 members agree");
    assert_eq!(browser.texts("#graph figure").len(), 1);

    // The store does not follow views, so C may reach its leader only after the merge.
    let is_healthy = eventually(TIMEOUT, || browser.texts(".problem").is_empty());
    assert!(is_healthy, "{:?}", browser.texts(".problem"));
    inject("B", "Slow");
    browser.await_text(".problem", "B slows the group");
    browser.await_text("#matrix td", "blocked");
    browser.await_text("#topics tr:first-child", "bulk");
    browser.await_text("#topics .badge.warn", "B");
    let evict = net.start("evict", "admin", &["B", "--reason", "too slow"]).wait(TIMEOUT);
    assert_eq!(evict.code, Some(0), "{evict:?}");
    browser.await_text("#removed p", "evicted by admin: too slow");
    browser.await_text("h1", "All 2 members agree");
    assert!(!members().contains(&"B".to_owned()));

    up.ctl_ok(&["add", MARKUP]);
    browser.await_text("#members button.name", MARKUP);
    browser.await_text("#timeline tr", MARKUP);
    browser.click(&format!("//button[.='{MARKUP}']"));
    browser.await_text("#detail h2", MARKUP);
    browser.await_text("#detail dd", "NAKACK2");
    assert_eq!(browser.texts("img"), [""; 0]);
    browser.click("//button[.='Close']");

    inject("A", "Pause");
    browser.await_text("h1", "No response from A");
    browser.resize(320);
    assert_eq!(browser.evaluate("document.documentElement.scrollWidth <= innerWidth"), true);
    let origin = json!(url.split('#').next());
    let foreign = format!(
        "performance.getEntriesByType('resource').filter(r => !r.name.startsWith({origin}))"
    );
    assert_eq!((browser.evaluate(&foreign), browser.console()), (json!([]), json!([])));

    up.ctl_ok(&["stop"]);
    browser.await_text("#connection", "Connection lost");
}
