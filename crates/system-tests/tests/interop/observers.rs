//! Observing a group of Java members.

use crate::peer::TIMEOUT;
use crate::report::warnings;
use crate::test_group::TestGroup;
use rgroups::{Channel, Config, block_on};

#[test]
#[ignore = "needs JGroups"]
fn java_members_report_their_view_and_are_not_affected() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let config = Config::from_xml(&world.plan("")).unwrap();
        let mut observer = Channel::builder(config).observe(&world.cluster).unwrap();

        // The observer's requests reach J while J searches for other joiners.
        let first = world.stock_java("J", 0, &[]);
        assert_eq!(block_on(observer.views(TIMEOUT)).unwrap()[0].to_string(), "[J|0] (1) [J]");
        let second = world.stock_java("K", 1, &[]);
        second.expect_line("^view 1 J,K$");
        let groups = block_on(observer.leaders("db", TIMEOUT)).unwrap();
        let groups: Vec<_> = groups.iter().map(|(v, leader)| (v.to_string(), *leader)).collect();
        assert_eq!(groups, [("[J|1] (2) [J, K]".to_owned(), None)]);

        drop(observer);
        let third = world.stock_java("L", 2, &[]);
        third.expect_line("^view 2 J,K,L$");
        warnings(&[first, second, third]);
    }
}
