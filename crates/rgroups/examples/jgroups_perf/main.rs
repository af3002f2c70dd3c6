//! Takes part in JGroups' own benchmarks, whose messages have classes of their own.
//!
//! ```text
//! java -cp jgroups.jar org.jgroups.tests.perf.MPerf -props udp.xml
//! cargo run --release -p rgroups --features unstable --example jgroups_perf -- mperf udp.xml
//! ```
//!
//! Start the test in the Java member's menu. It prints the result of this member beside its own. For
//! UPerf, pass `uperf`.

mod mperf;
mod uperf;

use rgroups::{Channel, Config};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    run(&std::env::args().skip(1).collect::<Vec<_>>()).await
}

pub(crate) async fn run(args: &[String]) -> Result<(), Error> {
    const USAGE: &str = "usage: jgroups_perf mperf|uperf STACK";
    let [benchmark, stack] = args else { return Err(USAGE.into()) };
    // The Java members have no authentication.
    let builder = Channel::builder(Config::load(stack)?).insecure().name("rust");
    match benchmark.as_str() {
        "mperf" => mperf::run(builder).await,
        "uperf" => uperf::run(builder).await,
        _ => Err(USAGE.into()),
    }
}
