"""Publishing, and the rules for consumption."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import pytest

import rgroups

from .support import PATIENCE, Cluster, until

Reader = Callable[[rgroups.Subscription[int]], Awaitable[None]]


async def test_messages_arrive_in_order_with_source_headers_and_topic(cluster: Cluster) -> None:
    sender, receiver = await cluster.join(), await cluster.join()
    topic = sender.topic("room/1", int)
    async with receiver.subscribe_prefix("room/", int) as messages:
        assert await topic.subscribers() == [receiver.address]
        await topic.publish(-1, headers={"trace": "x"})
        await asyncio.gather(*(topic.publish(number) for number in range(1000)))
        assert topic.try_publish(1000)

        first = await messages.receive(PATIENCE)
        assert first == rgroups.Message(sender.address, -1, {"trace": "x"}, "room/1")
        assert [(await messages.receive(PATIENCE)).value for _ in range(1001)] == [*range(1001)]


async def test_subscription_is_iterable_only_after_it_was_entered(cluster: Cluster) -> None:
    subscription = (await cluster.join()).topic("news").subscribe()
    with pytest.raises(RuntimeError, match="async with"):
        async for _ in subscription:
            pass


@pytest.mark.parametrize("timeout", [-1, float("nan"), "5"])
async def test_invalid_timeout_is_refused_without_a_wait(cluster: Cluster, timeout: float) -> None:
    with pytest.raises(ValueError, match="expected seconds"):
        await (await cluster.join()).topic("news").publish(1, timeout=timeout)


async def test_iteration_ends_when_the_subscription_or_the_channel_closes(cluster: Cluster) -> None:
    async def read_all(messages: rgroups.Subscription[int]) -> list[object]:
        return [message async for message in messages]

    channel = await cluster.join()
    async with channel.topic("news", int).subscribe() as messages:
        reading = asyncio.create_task(read_all(messages))
        await asyncio.sleep(0.05)
        with pytest.raises(RuntimeError, match="another task"):
            await messages.receive()
    assert await reading == []

    async with channel.topic("news", int).subscribe() as messages:
        reading = asyncio.create_task(read_all(messages))
        await channel.close()
        assert await reading == []


async def takes_next_step(messages: rgroups.Subscription[int]) -> None:
    async for _ in messages:
        pass


async def leaves_normally(messages: rgroups.Subscription[int]) -> None:
    async for _ in messages:
        break


async def acknowledges_and_raises(messages: rgroups.Subscription[int]) -> None:
    async for _ in messages:
        messages.ack()
        raise KeyError


async def raises(messages: rgroups.Subscription[int]) -> None:
    async for _ in messages:
        raise KeyError


async def catches_and_iterates_again(messages: rgroups.Subscription[int]) -> None:
    with contextlib.suppress(KeyError):
        await raises(messages)
    await takes_next_step(messages)


async def catches_and_resumes_the_iterator(messages: rgroups.Subscription[int]) -> None:
    iterator = aiter(messages)
    while True:
        with contextlib.suppress(KeyError):
            async for _ in iterator:
                raise KeyError


async def fails(messages: rgroups.Subscription[int]) -> None:
    async for _ in messages:
        messages.fail()


async def is_cancelled(messages: rgroups.Subscription[int]) -> None:
    async for _ in messages:
        raise asyncio.CancelledError


@pytest.mark.parametrize(
    ("reader", "is_consumed"),
    [
        (takes_next_step, True),
        (leaves_normally, True),
        (acknowledges_and_raises, True),
        (raises, False),
        (catches_and_iterates_again, False),
        (catches_and_resumes_the_iterator, False),
        (fails, False),
        (is_cancelled, False),
    ],
)
async def test_publisher_learns_what_the_reader_did(
    cluster: Cluster, reader: Reader, is_consumed: bool
) -> None:
    sender, receiver = await cluster.join(), await cluster.join()
    subscribed = asyncio.Event()

    async def read() -> None:
        async with receiver.topic("jobs", int).subscribe() as messages:
            subscribed.set()
            await reader(messages)

    # The task keeps its traceback, and with it the subscription, until the end of the test.
    reading = asyncio.create_task(read())
    await subscribed.wait()
    outcome = await sender.topic("jobs", int).publish_and_wait(1, timeout=PATIENCE)
    if is_consumed:
        assert outcome.require_all().acknowledged == [receiver.address]
    else:
        assert outcome.failed == [receiver.address]
        with pytest.raises(rgroups.UnacknowledgedError, match=receiver.name):
            outcome.require_all()
    reading.cancel()
    await asyncio.gather(reading, return_exceptions=True)


async def test_unread_message_is_not_acknowledged(cluster: Cluster) -> None:
    channel = await cluster.join()
    topic = channel.topic("jobs", int)
    async with topic.subscribe() as messages:
        await topic.publish(1)
        second = asyncio.create_task(topic.publish_and_wait(2, timeout=PATIENCE))
        assert (await topic.publish_and_wait(3, timeout=1)).missing == [channel.address]
        await messages.receive(PATIENCE)
    assert (await second).failed == [channel.address]


async def test_no_message_is_acknowledged_unseen_under_cancellation(cluster: Cluster) -> None:
    count = 1500
    sender, receiver = await cluster.join(), await cluster.join()

    async def publish() -> rgroups.Outcome:
        topic = sender.topic("jobs", int)
        for number in range(count - 1):
            await topic.publish(number)
            await asyncio.sleep(0.002 if number % 4 == 0 else 0)
        return await topic.publish_and_wait(count - 1, timeout=PATIENCE)

    seen: list[int] = []
    cancellations = 0
    async with receiver.topic("jobs", int).subscribe() as messages:
        publishing = asyncio.create_task(publish())
        iterator = aiter(messages)
        while not publishing.done():
            step = asyncio.ensure_future(anext(iterator))
            await asyncio.wait([step], timeout=0.001 * (len(seen) % 2))
            step.cancel()
            try:
                seen.append((await step).value)
            except asyncio.CancelledError:
                cancellations += 1
    assert cancellations > 0
    assert seen == [*range(count)]
    assert publishing.result().acknowledged == [receiver.address]


async def test_gap_raises_without_a_callback_and_reading_can_continue(cluster: Cluster) -> None:
    channel = await cluster.join()
    async with channel.topic("jobs", int).subscribe() as messages:
        wrong = asyncio.create_task(channel.topic("jobs", str).publish_and_wait("one"))
        with pytest.raises(rgroups.GapError, match="expected int, found str 'one'") as raised:
            await messages.receive(PATIENCE)
        assert (raised.value.gap.kind, raised.value.gap.member) == ("decode", channel.address)
        assert (await wrong).failed == [channel.address]

        await channel.topic("jobs", int).publish(2)
        assert (await messages.receive(PATIENCE)).value == 2
        with pytest.raises(rgroups.WaitTimeoutError):
            await messages.receive(0.01)


async def test_gap_is_repeated_if_its_handler_is_cancelled(cluster: Cluster) -> None:
    gaps: list[rgroups.Gap] = []

    async def on_gap(gap: rgroups.Gap) -> None:
        gaps.append(gap)
        if len(gaps) == 1:
            await asyncio.Event().wait()

    channel = await cluster.join()
    async with channel.topic("jobs", int).subscribe(on_gap=on_gap) as messages:
        await channel.topic("jobs").publish("one")
        await channel.topic("jobs").publish(2)
        reading = asyncio.create_task(messages.receive())
        await until(lambda: gaps)
        reading.cancel()
        await asyncio.wait([reading])
        assert (await messages.receive(PATIENCE)).value == 2
    assert gaps == [gaps[0], gaps[0]]


async def test_unread_subscription_blocks_its_publisher(cluster: Cluster) -> None:
    sender, receiver = await cluster.join(), await cluster.join()
    topic = sender.topic("bulk", bytes)
    async with receiver.topic("bulk", bytes).subscribe():
        with pytest.raises(TimeoutError):
            for _ in range(300):
                await topic.publish(bytes(100_000), timeout=1)
        assert not all(topic.try_publish(bytes(100_000)) for _ in range(300))


async def test_drop_oldest_never_blocks_and_reports_the_gap(cluster: Cluster) -> None:
    sender, receiver = await cluster.join(), await cluster.join()
    topic = sender.topic("bulk", tuple[int, bytes])
    gaps: list[rgroups.Gap] = []

    async def on_gap(gap: rgroups.Gap) -> None:
        gaps.append(gap)

    subscription = receiver.topic("bulk", tuple[int, bytes]).subscribe(
        overflow=rgroups.DropOldest(5), on_gap=on_gap
    )
    async with subscription as messages:
        for number in range(300):
            await topic.publish((number, bytes(100_000)), timeout=PATIENCE)
        seen = 1
        while (await messages.receive(PATIENCE)).value[0] != 299:
            seen += 1
    assert {gap.kind for gap in gaps} == {"overflow"}
    assert seen + sum(gap.count or 0 for gap in gaps) == 300


async def test_publishers_beside_paused_readers_wait_without_an_error(cluster: Cluster) -> None:
    accepted = 0

    async def publish(topic: rgroups.Topic[bytes]) -> None:
        nonlocal accepted
        while True:
            await topic.publish(bytes(100_000))
            accepted += 100_000

    topics = [(await cluster.join()).topic("bulk", bytes, echo=False) for _ in range(2)]
    async with topics[0].subscribe() as first, topics[1].subscribe() as second:
        # This task reads one message of each, and then pauses. Other tasks publish.
        for topic in topics:
            await topic.publish(b"")
        await first.receive(PATIENCE)
        await second.receive(PATIENCE)
        publishers = [asyncio.create_task(publish(topic)) for topic in topics]
        await until(lambda: accepted >= 2_000_000)
        ended, _ = await asyncio.wait(publishers, timeout=5, return_when=asyncio.FIRST_COMPLETED)
        for publisher in publishers:
            publisher.cancel()
    assert not ended
    assert accepted < 12_000_000


async def test_readers_that_reply_to_each_other_do_not_hang(cluster: Cluster) -> None:
    count = 150

    async def request(topic: rgroups.Topic[bytes]) -> None:
        for _ in range(count):
            await topic.publish(b"?" * 100_000)

    async def reply(topic: rgroups.Topic[bytes], messages: rgroups.Subscription[bytes]) -> None:
        for _ in range(2 * count):
            if (await messages.receive(PATIENCE)).value.startswith(b"?"):
                await topic.publish(b"!" * 100_000, timeout=PATIENCE)

    a, b = [(await cluster.join()).topic("talk", bytes, echo=False) for _ in range(2)]
    async with a.subscribe() as at_a, b.subscribe() as at_b:
        await asyncio.gather(request(a), request(b), reply(a, at_a), reply(b, at_b))


async def test_thousands_of_subscriptions_work_on_return(cluster: Cluster) -> None:
    sender, receiver = await cluster.join(), await cluster.join()

    async def exchange(number: int) -> int:
        async with receiver.topic(f"user/{number}", int).subscribe() as messages:
            await sender.topic(f"user/{number}", int).publish(number)
            return (await messages.receive(PATIENCE)).value

    assert await asyncio.gather(*map(exchange, range(2000))) == [*range(2000)]
