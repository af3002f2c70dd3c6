//! A panic in the application's code never ends its channel.

use crate::common::{Kind, TIMEOUT, config};
use crate::simulated::{join, secs, simulate, start, voter};
use rgroups::rpc::{CallError, CallOptions, Filter, Method, RpcError};
use rgroups::testing::TestNet;
use rgroups::{Channel, ChannelBuilder};
use std::future::{Ready, pending, ready};
use tokio::time::sleep;

const PING: Method<(), ()> = Method::new("ping");
const PANICS: [Method<(), ()>; 5] = [
    Method::new("closure"),
    Method::new("first poll"),
    Method::new("later poll"),
    Method::new("destructor"),
    Method::new("payload"),
];

struct PanicsOnDrop;

impl Drop for PanicsOnDrop {
    fn drop(&mut self) {
        panic!("a faulty destructor");
    }
}

fn faulty_service(builder: ChannelBuilder) -> ChannelBuilder {
    let owned = PanicsOnDrop;
    builder
        .serve(PING, move |_, ()| {
            let _captured = &owned;
            ready(Ok(()))
        })
        .serve(PANICS[0], |_, ()| -> Ready<_> { panic!("a faulty closure") })
        .serve(PANICS[1], |_, ()| async { panic!("a faulty handler") })
        .serve(PANICS[2], |_, ()| async {
            tokio::task::yield_now().await;
            panic!("a faulty handler")
        })
        .serve(PANICS[3], |_, ()| async {
            let _local = PanicsOnDrop;
            Ok(())
        })
        .serve(PANICS[4], |_, ()| async { std::panic::panic_any(PanicsOnDrop) })
}

#[tokio::test]
async fn panics_in_handlers_filters_and_destructors_affect_only_their_call() {
    let modes: [fn(_) -> _; 3] =
        [|builder| builder, ChannelBuilder::serve_in_order, ChannelBuilder::serve_on_driver_thread];
    for mode in modes {
        let builder = Channel::builder(config(Kind::InProcess)).voters(1);
        let (a, b) = (join(builder.clone()).await, join(mode(faulty_service(builder))).await);
        let guard = b.lock("l").lock().await.unwrap();
        for method in PANICS {
            let result = a.call(b.address(), method, &()).await;
            assert!(matches!(result, Err(CallError::Rpc(RpcError::Remote { .. }))), "{result:?}");
        }
        let with = |filter| CallOptions::default().with_filter(filter);
        let filter = Filter::new(PING, |_, ()| panic!("a faulty filter"));
        let result = b.call_with(b.address(), PING, &(), with(filter)).await;
        assert_eq!(result, Err(RpcError::Rejected(b.address()).into()));

        let owned = PanicsOnDrop;
        let filter = Filter::new(PING, move |_, ()| {
            let _captured = &owned;
            true
        });
        assert_eq!(b.call_with(b.address(), PING, &(), with(filter)).await, Ok(()));

        assert_eq!(a.call(b.address(), PING, &()).await, Ok(()));
        assert_eq!(guard.loss(), None);
        // This drops the handlers.
        assert_eq!(b.shutdown(TIMEOUT).await, Ok(()));
        assert!(a.lock("l").try_lock(TIMEOUT).await.is_ok());
    }
}

#[test]
fn panic_in_a_handler_destructor_does_not_reach_its_last_owner() {
    drop(faulty_service(Channel::builder(config(Kind::InProcess))));
}

/// A second panic during the unwinding of the first would abort the process.
#[tokio::test]
async fn panics_in_several_handler_destructors_are_contained() {
    let owned = PanicsOnDrop;
    let builder = faulty_service(Channel::builder(config(Kind::InProcess)));
    let builder = builder.serve(Method::<(), ()>::new("second"), move |_, ()| {
        let _captured = &owned;
        ready(Ok(()))
    });
    assert_eq!(join(builder).await.shutdown(TIMEOUT).await, Ok(()));
}

#[test]
fn panic_in_an_update_closure_leaves_the_entry_unchanged() {
    simulate(async |net| {
        let (_, [a, _b]) = start(&net, voter).await;
        let map = a.map::<u8, u8>("m");
        map.put(1, 1).await.unwrap();
        let handle = map.clone();
        let update = async move { handle.update(1, |_| panic!("a faulty update")).await };
        assert!(tokio::spawn(update).await.unwrap_err().is_panic());
        assert_eq!(map.update(1, |value| *value += 1).await, Ok(Some(2)));
    });
}

#[test]
fn panic_in_a_job_releases_its_lock_or_leadership() {
    simulate(async |net| {
        net.allow_panics();
        let (_, [a, b]) = start(&net, voter).await;
        let lock = a.lock("l");
        let job = async move { lock.run(|_| async { panic!("a faulty job") }).await };
        assert!(tokio::spawn(job).await.unwrap_err().is_panic());
        assert!(b.lock("l").try_lock(secs(1)).await.is_ok());

        a.election("job").while_leader(|_| async { panic!("a faulty job") }).unwrap();
        let campaign = a.election("destructor").while_leader(|_| async {
            let _local = PanicsOnDrop;
            pending().await
        });
        sleep(secs(1)).await;
        campaign.unwrap().resign().await;
        for name in ["job", "destructor"] {
            drop(b.election(name).campaign().await.unwrap());
        }
        assert_eq!(a.counter("c").increment().await, Ok(1));
        assert_eq!(a.shutdown(secs(10)).await, Ok(()));
    });
}

#[test]
#[should_panic(expected = "a task on host A panicked: a faulty job")]
fn panic_in_a_leader_job_fails_a_simulation() {
    simulate(async |net| {
        let (_, [a, _b]) = start(&net, voter).await;
        a.election("e").while_leader(|_| async { panic!("a faulty job") }).unwrap();
        pending().await
    });
}

#[test]
fn panic_in_a_handler_fails_a_simulation() {
    let modes: [fn(_) -> _; 3] =
        [|builder| builder, ChannelBuilder::serve_in_order, ChannelBuilder::serve_on_driver_thread];
    for mode in modes {
        let test = async |net: TestNet| {
            let builder = net.host("A").builder().serve(PING, |_, ()| async { panic!("faulty") });
            let a = join(mode(builder)).await;
            a.call(a.address(), PING, &()).await.unwrap_err();
        };
        let panic = std::panic::catch_unwind(|| simulate(test)).unwrap_err();
        assert!(panic.downcast::<String>().unwrap().contains("host A panicked: faulty"));
    }
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "a task on host A panicked: a faulty task")]
async fn panic_in_a_task_fails_the_test_when_the_network_is_dropped() {
    let net = TestNet::new(1);
    let task = net.host("A").spawn(async { panic!("a faulty task") });
    assert!(task.await.is_err());
}
