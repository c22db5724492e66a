"""Run with `starling lab run partition.toml --strict -- pytest test_partition.py`."""

import time

from starling_client import Lab


def test_sales_on_both_sides_of_the_scenarios_partition_add_up() -> None:
    lab = Lab()
    deadline = time.monotonic() + 60
    while not any(link.state == "cut" for link in lab.status().links):
        assert time.monotonic() < deadline, "the partition never began"
        time.sleep(0.1)
    lab.space("east-0").increment("stock/tea", "/n", -3)
    lab.space("west-0").increment("stock/tea", "/n", -5)
    lab.heal()
    lab.wait()
    assert lab.read("stock/tea")["west-0"].value == {"n": {"$counter": 2}}


def test_a_write_arrives_after_a_cut_that_the_test_makes() -> None:
    lab = Lab()
    lab.cut("east", "west")
    lab.space("east-0").put("orders/1", {"sku": "tea"})
    assert lab.read("orders/1")["west-0"].value is None
    lab.heal()
    lab.wait()
    assert lab.read("orders/1")["west-0"].value == {"sku": "tea"}
