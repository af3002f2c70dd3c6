//! Discovery providers as the `rgroups` command uses them.

use super::services::Services;
use super::{eventually, scratch, unique_name};
use crate::RGROUPS;
use crate::peer::{Peer, TIMEOUT};
use std::process::Command;

/// Starts `rgroups` on an address of the loopback network 127.`network`.0.0.
fn rgroups(args: &[&str], network: u8, host: u8) -> Peer {
    let mut command = Command::new(RGROUPS.path);
    command.args(args).env("RGROUPS_BIND_ADDR", address(network, host).to_string());
    Peer::start(args[0], command)
}

fn address(network: u8, host: u8) -> std::net::IpAddr {
    [127, network, std::process::id() as u8, host].into()
}

#[test]
fn discovery_option_serves_members_observers_and_doctor() {
    let url = format!("file://{}", scratch().display());
    let run = |args: &[&str], host| rgroups(&[args, &["--discovery", &url]].concat(), 20, host);
    let first = run(&["chat", "demo", "-n", "A"], 1);
    first.expect_line("[A]");
    let second = run(&["chat", "demo", "-n", "B"], 2);
    second.expect_line("[A, B]");
    run(&["view", "demo"], 3).expect_line("[A, B]");
    run(&["doctor", "--cluster", "demo"], 3).expect_line("found view");
    run(&["config", "show"], 3).expect_line("<FILE_PING");
    run(&["chat", "demo", "-c", "udp.xml"], 3).expect_line("cannot be combined with a stack file");
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "needs the cargo feature full")]
fn database_errors_are_reported_without_the_password() {
    let url = "postgres://member:hunter2@127.0.0.1:9/members";
    let member = rgroups(&["chat", "demo", "--discovery", url], 21, 1);
    member.expect_line("database postgres://member@127.0.0.1:9/members: ");
    let explain = rgroups(&["config", "explain", "JDBC_PING2", "--discovery", url], 21, 2);
    explain.expect_line("send_cache_on_join");
    assert!(![member.lines(), explain.lines()].concat().concat().contains("hunter2"));
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "needs the cargo feature full")]
fn unsupported_database_is_named() {
    let url = "JDBC_PING2.connection_url=jdbc:h2:mem:test";
    let check = rgroups(&["config", "check", "--discovery", "sqlite://a", "-D", url], 21, 3);
    assert!(check.expect_line("RG0105").contains("but not \"h2\""));
}

#[test]
#[ignore = "needs servers"]
fn failing_api_server_is_reported_once_and_survived() {
    let services = Services::get();
    let (namespace, dir) = (unique_name(), scratch());
    services.create_namespace(&namespace);
    for (app, host) in [("orders", 1), ("orders", 2), ("other", 3)] {
        services.create_pod(&namespace, app, address(22, host));
    }
    let (token, stack) = (dir.join("token"), dir.join("pods.xml"));
    std::fs::write(&token, "expired").expect("writable");
    let xml = format!(
        r#"<config><TCP bind_port="7800"/>
        <kubernetes.KUBE_PING namespace="{namespace}" labels="app=orders" masterProtocol="https"
            masterHost="127.0.0.1" masterPort="{}" caCertFile="{}/ca.crt" saTokenFile="{}"
            operationSleep="10"/>
        <MERGE3 min_interval="200" max_interval="500"/><FD_ALL3/><VERIFY_SUSPECT2/>
        <pbcast.NAKACK2 use_mcast_xmit="false"/><UNICAST3/><pbcast.STABLE/>
        <pbcast.GMS join_timeout="1s"/><UFC/><MFC/><FRAG2/></config>"#,
        services.kubernetes,
        services.dir,
        token.display()
    );
    std::fs::write(&stack, xml).expect("writable");
    let stack = stack.to_str().expect("a UTF-8 path");
    let members = [1, 2].map(|host| rgroups(&["chat", "demo", "-c", stack], 22, host));
    for member in &members {
        assert!(member.expect_any("RG0310", TIMEOUT).contains("401 Unauthorized"));
    }
    // Several further lookups fail during this time.
    std::thread::sleep(std::time::Duration::from_secs(2));
    std::fs::copy(format!("{}/token", services.dir), &token).expect("writable");
    for member in &members {
        member.expect_any("] (2) [", TIMEOUT);
        assert_eq!(member.lines().iter().filter(|line| line.contains("401")).count(), 1);
    }

    let config = rgroups::Config::load(stack).expect("a valid stack");
    let listed = super::listed(&config, "demo").expect("the token is valid");
    assert!(listed.len() == 4 && listed.iter().all(|at| at.ip() != address(22, 3)), "{listed:?}");
    let untrusted = config.set("KUBE_PING", "caCertFile", "").expect("an attribute");
    let error =
        super::listed(&untrusted, "demo").expect_err("the system does not trust the server");
    assert!(error.contains("certificate"), "{error}");
}

#[test]
#[ignore = "needs servers"]
fn custom_statements_and_stored_procedure_are_used() {
    let services = Services::get();
    let table = unique_name();
    let url = format!("postgres://member:example@127.0.0.1:{}/postgres", services.postgres);
    let settings = [
        format!("initialize_sql=CREATE TABLE {table} (id text, n text, c text, at text, t bool, via text)"),
        format!("select_all_pingdata_sql=SELECT id, n, at, t FROM {table} WHERE c = ? AND n <> '?'"),
        format!("delete_single_sql=DELETE FROM {table} WHERE id = ?"),
        format!("insert_single_sql=INSERT INTO {table} VALUES (?, ?, ?, ?, ?, 'insert')"),
        format!("call_insert_sp={{call put_{table}(?, ?, ?, ?, ?)}}"),
        format!(
            "insert_sp=CREATE PROCEDURE put_{table}(varchar, varchar, varchar, varchar, bool) \
             LANGUAGE SQL BEGIN ATOMIC DELETE FROM {table} WHERE id = $1; \
             INSERT INTO {table} VALUES ($1, $2, $3, $4, $5, 'procedure'); END"
        ),
    ]
    .map(|setting| format!("-DJDBC_PING2.{setting}"));
    let start = |name, host, count: usize| {
        let mut args = vec!["chat", "demo", "-n", name, "--discovery", &url];
        args.extend(settings[..count].iter().map(String::as_str));
        rgroups(&args, 23, host)
    };
    let first = start("A", 1, 4);
    first.expect_line("[A]");
    let second = start("B", 2, 6);
    second.expect_line("[A, B]");
    eventually(|| match services.psql(&format!("SELECT n, t, via FROM {table} ORDER BY n")) {
        rows if rows == "A|t|insert\nB|f|procedure" => Ok(()),
        rows => Err(format!("the table contains {rows:?}")),
    });
}
