//! Tests of the effect of view changes on accounts and queues.

use super::*;

#[test]
fn multicast_unblocks_when_slow_receiver_leaves_the_view() {
    let mut c = cluster(3, 100_000, 0.1);
    c.consuming[2] = false;
    c.multicast_filled(0, 100_000, 1);
    let waiting = c.multicast_filled(0, 50_000, 2);
    c.step();
    assert_eq!(c.result(0, waiting), None);
    c.install(&[0, 1]);
    c.step();
    assert!(c.sent(0, waiting));
}

#[test]
fn a_unicast_to_a_member_that_left_is_refused() {
    let mut c = cluster(3, 100_000, 0.1);
    c.consuming[2] = false;
    c.unicast(0, 2, 100_000, 1);
    let waiting = c.unicast(0, 2, 50_000, 2);
    c.step();
    c.install(&[0, 1]);
    c.step();
    assert_eq!(c.refusal(0, waiting), Some(&SendRefusal::NotMember(c.id(2))));
}

#[test]
fn rejoining_member_starts_with_full_credit() {
    let mut c = cluster(2, 100_000, 0.1);
    c.consuming[1] = false;
    c.unicast(0, 1, 100_000, 1);
    c.step();
    for i in [0, 1] {
        c.install(&[i]);
    }
    c.install(&[0, 1]);
    assert_eq!(c.account(0, Pool::Unicast, 1).balance, 100_000);
    assert_eq!(c.account(1, Pool::Unicast, 0).unconsumed, 0);
    // Receipts of the earlier account return no credit to the new one.
    c.resume(1);
    c.step();
    assert_eq!(c.account(1, Pool::Unicast, 0).ungranted, 0);
    assert_eq!(c.account(0, Pool::Unicast, 1).balance, 100_000);
}

#[test]
fn merge_resets_accounts_across_subgroups() {
    let mut c = cluster(3, 100_000, 0.1);
    for to in [1, 2] {
        c.consuming[to] = false;
        c.unicast(0, to, 60_000, 1);
    }
    c.step();
    let ids: Vec<Uuid> = (0..3).map(|i| c.id(i)).collect();
    let subgroup = |members: &[Uuid]| View::new(5, members[0], members.to_vec());
    let mut merged = View::new(6, ids[0], ids.clone());
    merged.subgroups = [subgroup(&ids[..2]), subgroup(&ids[2..])].into();
    c.members[0].install(alloc::sync::Arc::new(merged));
    assert_eq!(c.account(0, Pool::Unicast, 1).balance, 40_000);
    assert_eq!(c.account(0, Pool::Unicast, 2).balance, 100_000);
}

#[test]
fn request_that_crosses_a_merge_proves_no_lost_credit() {
    let granted_after = |delay| {
        let mut c = cluster(2, 100_000, 0.1);
        let [a, b] = [0, 1].map(|i| c.id(i));
        let mut merged = View::new(3, a, [a, b]);
        merged.subgroups = [View::new(2, a, [a]), View::new(2, b, [b])].into();
        c.install_view(&[0, 1], merged);
        c.run(delay);
        let mut request = Message::unicast(a, Body::Long(50_000))
            .with_header(ProtId::UFC, Header::Fc(FcHeader::CreditRequest));
        request.src = Some(b.into());
        c.members[0].arrive(2, request);
        c.run(2 * SECOND);
        granted(&c, 0, b)
    };
    assert_eq!(granted_after(Duration::ZERO), []);
    assert_eq!(granted_after(SECOND), [50_000]);
}
