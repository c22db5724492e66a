"""An example of testing with a lab. `clients/check.sh` runs this."""

import os
import unittest

from starling_client import Lab, Refused, Unavailable

PROGRAM = os.environ.get("TEST_BINARY", "starling")


class Shop(unittest.TestCase):
    def setUp(self):
        self.lab = Lab.up(program=PROGRAM)
        self.addCleanup(self.lab.close)

    def stock(self):
        return {node: copy.value["n"]["$counter"] for node, copy in self.lab.read("stock/tea").items()}

    def test_sales_on_both_sides_of_a_cut_add_up(self):
        lab = self.lab
        lab.write("east-0", "stock/tea", {"op": "increment", "pointer": "/n", "by": 100})
        lab.wait()

        lab.cut("east", "west")
        lab.space("east-0").increment("stock/tea", "/n", -3)
        lab.space("west-0").increment("stock/tea", "/n", -5)
        stock = self.stock()
        self.assertEqual((stock["east-0"], stock["west-0"]), (97, 95))
        self.assertFalse(lab.status().agreed)

        lab.heal()
        lab.wait()
        self.assertEqual(list(self.stock().values()), [92] * 5)

    def test_an_unknown_node_is_refused(self):
        with self.assertRaises(Refused) as caught:
            self.lab.kill("north-0")
        self.assertEqual(caught.exception.code, "unknown-node")

    def test_only_the_owner_stops_a_lab(self):
        with Lab(self.lab.url) as attached:
            attached.status()
        self.lab.status()
        self.lab.close()
        with self.assertRaises(Unavailable) as caught:
            attached.status()
        secret = self.lab.url.split("/")[3]
        self.assertNotIn(secret, str(caught.exception))
