"""Many threads and processes with one `Space`. `clients/check.sh` runs this."""

import multiprocessing
import pickle
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from threading import Event, Semaphore, current_thread, main_thread
from unittest.mock import patch

from fixtures import TIMEOUT, NodeTest

from starling_client import Space, Unavailable
from starling_client.slots import CALLS_MAX, TOKEN_WAITS_MAX, Slots


class Queues(NodeTest):
    def setUp(self) -> None:
        super().setUp()
        self.attempts = Semaphore(0)
        self.released = Event()
        self.client = Space(self.address, "shop", token=self.hold_attempt, retry_s=0)
        self.pool = self.stack.enter_context(ThreadPoolExecutor(200))
        self.stack.callback(self.released.set)

    def hold_attempt(self) -> str:
        if current_thread() is not main_thread():
            self.attempts.release()
            self.released.wait()
        return ""

    def fill(self, count: int, **options: object) -> list[Future]:
        """Starts twice `count` increments. Returns once all have asked for a slot, and `count` are held in one."""
        asked = Semaphore(0)
        original = Slots.of_this_process
        with patch.object(Slots, "of_this_process", lambda slots: asked.release() or original(slots)):
            calls = [self.pool.submit(self.client.increment, "d", "/n", **options) for _ in range(2 * count)]
            for step in [asked, asked, self.attempts] * count:
                self.assertTrue(step.acquire(timeout=TIMEOUT))
        return calls

    def test_calls_beyond_the_limit_queue(self) -> None:
        calls = self.fill(CALLS_MAX)
        self.assertFalse(self.attempts.acquire(blocking=False))
        self.released.set()
        self.assertTrue(all(call.result(TIMEOUT).changed for call in calls))

    def test_confirmations_do_not_block_other_calls(self) -> None:
        self.fill(TOKEN_WAITS_MAX, confirm=1, confirm_s=0.01)
        self.assertTrue(self.client.put("d", {}).created)

    def test_queued_calls_fail_together_in_an_outage(self) -> None:
        self.node.stop()
        calls = self.fill(CALLS_MAX)
        self.released.set()
        self.assertEqual({type(call.exception(TIMEOUT)) for call in calls}, {Unavailable})
        self.assertFalse(self.attempts.acquire(blocking=False))
        self.node.start()
        self.assertIsNone(self.client.get("d"))

    def test_a_forked_child_has_its_own_slots(self) -> None:
        self.fill(CALLS_MAX)
        child = multiprocessing.get_context("fork").Process(target=partial(self.client.put, "child", {}), daemon=True)
        child.start()
        child.join(TIMEOUT)
        self.assertEqual(self.space.get("child").value, {})

    def test_a_space_can_be_passed_to_a_process_pool(self) -> None:
        self.space.put("d", {})
        self.assertEqual(pickle.loads(pickle.dumps(self.space)).get("d").value, {})
