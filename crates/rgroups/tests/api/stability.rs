//! Purging of stable multicasts, on a simulated network.

use crate::simulated::{join, ms, simulate, start};
use rgroups::Message;
use tokio::time::sleep;

/// A joiner has received too little to report by volume, and leaves before its first periodic report.
#[test]
fn multicasts_are_purged_during_rolling_restarts() {
    simulate(async |net| {
        let (_hosts, [a, b]) = start(&net, |builder| builder).await;
        let host = net.host("restarting");
        let mut restarting = [join(host.builder()).await, join(host.builder()).await];
        for restart in 0..20 {
            for _ in 0..20 {
                b.send(Message::multicast(vec![0; 50_000])).await.unwrap();
                sleep(ms(200)).await;
            }
            let windows = a.inspect().await.unwrap().windows;
            let retained: u64 = windows.iter().map(|window| window.bytes).sum();
            assert!(retained < 8_000_000, "{retained} bytes after {restart} restarts");
            restarting[restart % 2].clone().close().await.unwrap();
            restarting[restart % 2] = join(host.builder()).await;
        }
    });
}
