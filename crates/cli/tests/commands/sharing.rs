//! `request --any`, and shards in `status` and on its page.

use crate::RGROUPS;
use crate::operations::page_url;
use crate::typed::builder;
use rgroups::rpc::Method;
use rgroups::shards::Shards;
use rgroups::{Channel, block_on};
use rgroups_test_support::http::get_json;
use rgroups_test_support::{Browser, CommandOutput, Net, Proc, TIMEOUT, eventually};
use serde_json::{Value, json};
use std::time::Duration;

const HALVE: Method<u32, u32> = Method::new("halve");
const ROOMS: Shards<String> = Shards::new("<b>rooms</b>", 12);

fn start(net: &Net, args: &[&str]) -> Proc {
    RGROUPS.start(&Vec::from_iter(args.iter().copied().chain(net.options())))
}

fn run(net: &Net, args: &[&str]) -> CommandOutput {
    start(net, args).wait(TIMEOUT)
}

/// Starts a host that fails to load the shard `broken`.
fn host(net: &Net, name: &str, broken: u32) -> Channel {
    let host =
        ROOMS.host(
            move |shard| async move {
                if shard.index() == broken { Err("broken".into()) } else { Ok(()) }
            },
            async |_, _| Ok(()),
        );
    let builder = builder(net, name).voters(1).lease(Duration::from_secs(2));
    block_on(host.add_to(builder).join("demo")).expect("joined")
}

fn served(snapshot: &Value) -> u64 {
    let hosts = snapshot["shards"][0]["hosts"].as_array().into_iter().flatten();
    hosts.filter_map(|host| host["shards"].as_u64()).sum()
}

#[test]
fn request_any_calls_one_member_that_serves_the_method() {
    let net = Net::udp(RGROUPS);
    let bystander = block_on(builder(&net, "bystander").join("demo")).unwrap();
    let worker = builder(&net, "worker").serve(HALVE, async |_, number| {
        if number % 2 == 0 { Ok(number / 2) } else { Err("odd".to_owned()) }
    });
    let worker = block_on(worker.join("demo")).unwrap();
    let request = |method, data| {
        run(&net, &["request", "demo", method, "--any", "--data", data, "--timeout=2s", "--json"])
    };

    let output = request("halve", "6");
    assert_eq!((output.code, output.objects().len()), (Some(0), 1), "{output:?}");
    assert_eq!(
        [&output.object("row")["member"], &output.object("row")["value"]],
        [&json!("worker"), &json!(3)]
    );
    assert_eq!(request("halve", "7").code, Some(5));
    let output = request("double", "7");
    assert!(output.code != Some(0) && format!("{output:?}").contains("RG0816"), "{output:?}");
    assert_eq!(run(&net, &["request", "demo", "halve", "--any", "int:6"]).code, Some(2));
    drop((bystander, worker));
}

#[test]
fn status_shows_the_shards_of_each_member_and_those_without_an_owner() {
    let net = Net::udp(RGROUPS);
    let members = [host(&net, "A", 7), host(&net, "B", 7)];
    let mut server = start(&net, &["status", "demo", "--http=0", "--json"]);
    let api = page_url(&mut server) + "api/v1/cluster";
    let is_settled = || {
        let snapshot = get_json(&api);
        served(&snapshot) == 11 && snapshot["shards"][0]["unowned"] == json!([7])
    };
    assert!(eventually(TIMEOUT, || is_settled() && is_settled()), "{}", get_json(&api));
    // The server is neither a member nor a replica.
    assert_eq!(get_json(&api)["members"].as_array().map(Vec::len), Some(2));

    let output = run(&net, &["status", "demo"]);
    let text = output.stdout.join("\n");
    assert_eq!(output.code, Some(6));
    assert!(text.contains("! 1 of the 12 shards of <b>rooms</b> have no owner: 7"), "{text}");
    assert!(text.contains(" does not serve shard 7: "), "{text}");
    assert!(text.contains("UNOWNED") && text.contains("A (") && text.contains(", B ("), "{text}");
    members.into_iter().for_each(|member| block_on(member.close()).unwrap());
}

#[test]
#[ignore = "needs Chromium"]
fn page_of_status_shows_the_shards() {
    let (net, browser) = (Net::udp(RGROUPS), Browser::start());
    let member = host(&net, "A", 7);
    let mut server = start(&net, &["status", "demo", "--http=0", "--json"]);
    browser.open(&page_url(&mut server));
    browser.await_text("#shards td", "A (11)");
    assert_eq!(browser.texts("#shards td"), ["<b>rooms</b>", "12", "1", "A (11)"]);
    browser.await_text(".problem", "have no owner: 7");
    assert_eq!(browser.console(), json!([]));
    block_on(member.close()).unwrap();
}
