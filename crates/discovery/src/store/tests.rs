use super::*;
use crate::file::Directory;
use rgroups_core::Uuid;
use rgroups_core::stack::provider::{DiscoveryProvider, MemberRecord, PeerRecord};
use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

/// A temporary store of cluster `c`.
struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Self {
        Self(std::env::temp_dir().join(format!("rgroups-{name}-{}", std::process::id())))
    }

    /// Runs one discovery of a new process. Returns the number of addresses, and the warnings.
    fn refresh(&self, record: &MemberRecord, cleanup: Cleanup) -> (usize, Vec<String>) {
        let mut provider = StoreProvider::new(Directory(self.0.clone()), cleanup);
        provider.publish(record).expect("the directory is writable");
        (provider.lookup("c").expect("the directory is readable").len(), provider.take_warnings())
    }

    /// Returns the numbers of the members that own a file.
    fn owners(&self) -> Vec<u64> {
        let items = Directory(self.0.clone()).read("c", &mut Vec::new()).expect("readable");
        let owners = items.iter().map(|item| Layout::Lists.owner(&item.key).map_or(0, |m| m.lsb));
        let mut owners: Vec<_> = owners.collect();
        owners.sort_unstable();
        owners
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn member(n: u8) -> MemberRecord {
    let address = SocketAddr::from(([10, 0, 0, n], 7800));
    MemberRecord::new("c", Uuid::new(1, n.into()), format!("M{n}").into(), address)
}

fn coordinator(n: u8, peers: &[u8]) -> MemberRecord {
    let peer = |m: MemberRecord| PeerRecord {
        member: m.member,
        name: Some(m.name),
        address: Some(m.address),
    };
    let mut record = member(n);
    record.coordinator = true;
    record.peers = peers.iter().map(|n| peer(member(*n))).collect();
    record
}

#[test]
fn list_written_by_jgroups_is_parsed_and_reproduced() {
    let written = "A \t14f27444-8b61-4cdf-a946-9bba2e474671 \t127.0.0.1:7800 \tT\n";
    let item = list::parse("a.list", written.as_bytes(), &mut Vec::new());
    assert_eq!(item.entries[0].member, Uuid::new(0x14f2_7444_8b61_4cdf, 0xa946_9bba_2e47_4671));
    assert_eq!(list::format(&item), written);
    assert_eq!(Layout::Lists.key(&item.entries[0]), "14f27444-8b61-4cdf-a946-9bba2e474671.A.list");
}

#[test]
fn list_accepts_numbers_host_names_and_scoped_addresses() {
    let text = "A 7 fd00:0:0:0:0:0:0:2%eth0:7800 t\r\n\nB -1 node2:7801 F";
    let mut warnings = Vec::new();
    let item = list::parse("a.list", text.as_bytes(), &mut warnings);
    let entries = item.entries.iter().map(|e| (e.member.lsb, e.address_text(), e.coordinator));
    let expected = [(7, "fd00::2:7800".into(), true), (u64::MAX, "node2:7801".into(), false)];
    assert_eq!(entries.collect::<Vec<_>>(), expected);
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[test]
fn truncated_list_never_yields_a_wrong_address() {
    let text = "A \t1 \t10.0.0.1:7800 \tT\nB \t2 \t10.0.0.2:7800 \tF\n";
    for length in 0..text.len() {
        let item = list::parse("a.list", &text.as_bytes()[..length], &mut Vec::new());
        assert!(item.entries.iter().all(|entry| entry.address.port() == 7800), "{length}");
    }
}

#[test]
fn hostile_name_stays_one_field_of_one_file() {
    let store = Scratch::new("name");
    let mut record = member(1);
    record.name = format!("../x 2 10.0.0.9:1 T\n{}", "é".repeat(500)).into();
    assert_eq!(store.refresh(&record, Cleanup::None), (1, Vec::new()));
    assert_eq!(store.owners(), [1]);
}

#[test]
fn cluster_name_cannot_leave_the_directory() {
    let error = Directory("members".into()).read("../etc", &mut Vec::new()).unwrap_err();
    assert!(error.to_string().contains("not the name of a subdirectory"), "{error}");
}

#[test]
fn unusable_files_are_skipped_with_a_warning() {
    let store = Scratch::new("unusable");
    fs::create_dir_all(store.0.join("c/directory.list")).unwrap();
    fs::write(store.0.join("c/half.list"), "A \t1 \t10.0.0.9:78").unwrap();
    fs::write(store.0.join("c/large.list"), vec![b' '; list::MAX_BYTES as usize + 1]).unwrap();
    let (found, warnings) = store.refresh(&member(1), Cleanup::None);
    assert_eq!((found, warnings.len()), (1, 3), "{warnings:?}");
}

#[test]
fn only_coordinator_and_successor_keep_a_file() {
    let store = Scratch::new("successor");
    let mut successor = member(2);
    successor.successor = true;
    for record in [member(3), coordinator(1, &[2, 3]), successor, member(3), member(4)] {
        store.refresh(&record, Cleanup::None);
    }
    assert_eq!(store.owners(), [1, 2, 4], "member 4 is not listed by the coordinator");
}

#[test]
fn cleanup_deletes_stale_files_after_reporting_their_addresses() {
    for (cleanup, owners) in [
        (Cleanup::None, &[1, 2, 3, 4][..]),
        (Cleanup::Coordinators, &[1, 2, 4]),
        (Cleanup::All, &[1, 2]),
    ] {
        let store = Scratch::new("cleanup");
        for record in [member(2), coordinator(3, &[]), member(4)] {
            store.refresh(&record, Cleanup::None);
        }
        assert_eq!(store.refresh(&coordinator(1, &[2]), cleanup).0, 5);
        assert_eq!(store.owners(), owners, "{cleanup:?}");
    }
}

#[test]
fn deleted_file_is_restored_at_the_next_discovery() {
    let store = Scratch::new("restore");
    let mut provider = StoreProvider::new(Directory(store.0.clone()), Cleanup::All);
    for _ in 0..2 {
        provider.publish(&coordinator(1, &[])).unwrap();
        provider.lookup("c").unwrap();
        assert_eq!(store.owners(), [1]);
        fs::remove_dir_all(&store.0).unwrap();
    }
}

#[test]
fn cleanup_spares_a_running_member_outside_the_view() {
    let store = Scratch::new("running");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut running = coordinator(2, &[]);
    running.address = listener.local_addr().unwrap();
    // Like a member, it waits for a handshake until the connection ends.
    let server = std::thread::spawn(move || {
        let (mut connection, _) = listener.accept().unwrap();
        std::io::copy(&mut connection, &mut std::io::sink()).unwrap()
    });
    // This member has crashed, and the coordinator now has its address.
    let mut replaced = member(3);
    replaced.address = member(1).address;
    for record in [&running, &replaced] {
        store.refresh(record, Cleanup::None);
    }
    let mut provider = StoreProvider::new(Directory(store.0.clone()), Cleanup::All);
    provider.publish(&coordinator(1, &[])).unwrap();
    let mut owners_after_lookup = |grace_period| {
        provider.probe = Some(listeners::ListenerProbe::new(grace_period));
        provider.lookup("c").unwrap();
        store.owners()
    };
    assert_eq!(owners_after_lookup(Duration::ZERO), [1, 2]);
    assert_eq!(server.join().unwrap(), 0, "a member would log the data of a probe");
    // A process that another test spawns holds a copy of the socket until it calls `exec`.
    for _ in 0..100 {
        if TcpStream::connect(running.address).is_err() {
            break;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(owners_after_lookup(Duration::MAX), [1, 2]);
    assert_eq!(owners_after_lookup(Duration::ZERO), [1]);
}

#[test]
fn cleanup_deletes_a_crashed_member_behind_a_proxy() {
    let store = Scratch::new("proxy");
    // One proxy is refused by the destination, and the other waits for a host that is gone.
    let [closing, waiting] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    for (n, proxy) in [(2, &closing), (3, &waiting)] {
        let mut crashed = coordinator(n, &[]);
        crashed.address = proxy.local_addr().unwrap();
        store.refresh(&crashed, Cleanup::None);
    }
    std::thread::spawn(move || drop(closing.accept()));
    let mut provider = StoreProvider::new(Directory(store.0.clone()), Cleanup::All);
    provider.probe = Some(listeners::ListenerProbe::new(Duration::ZERO));
    provider.publish(&coordinator(1, &[])).unwrap();
    provider.lookup("c").unwrap();
    assert_eq!(store.owners(), [1]);
}

#[test]
#[cfg(unix)]
fn links_do_not_lead_writes_out_of_the_directory() {
    use std::os::unix::fs::symlink;

    let (store, outside) = (Scratch::new("links"), Scratch::new("outside"));
    let victim = outside.0.join("victim.list");
    fs::create_dir_all(&outside.0).unwrap();
    fs::write(&victim, "unchanged").unwrap();
    store.refresh(&member(1), Cleanup::None);
    let mut directory = Directory(store.0.clone());
    let item = directory.read("c", &mut Vec::new()).unwrap().remove(0);
    directory.delete("c", &item.key).unwrap();
    for suffix in ["", ".tmp"] {
        symlink(&victim, store.0.join(format!("c/{}{suffix}", item.key))).unwrap();
    }
    directory.write("c", &item).unwrap();

    symlink(&outside.0, store.0.join("linked")).unwrap();
    assert!(directory.write("linked", &item).is_err());
    assert!(directory.write("linked/nested", &item).is_err());
    assert!(directory.delete("linked", "victim.list").is_err());
    assert_eq!(fs::read_dir(&outside.0).unwrap().count(), 1);
    assert_eq!(fs::read_to_string(&victim).unwrap(), "unchanged");
}
