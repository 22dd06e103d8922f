"""Two independent ETSI GS QKD 014 clients against the simulated key server. See run.sh."""

import base64
import json
import os
import subprocess
import tempfile
import unittest
import uuid

from etsi_qkd_014_client import QKD014Client
from harness.polling import until
from qkdsec.client import ETSI014Client, KMEHTTPError


class Clients(unittest.TestCase):
    """Alice uses qkdsec, and Bob uses etsi-qkd-014-client."""

    @classmethod
    def setUpClass(cls):
        temporary = tempfile.TemporaryDirectory()
        cls.addClassCleanup(temporary.cleanup)
        directory = temporary.name
        command = [os.environ["KME_BINARY"], "--json", "kme", "--simulate"]
        server = subprocess.Popen([*command, "--listen", "127.0.0.1:0", "--dir", directory], stdout=subprocess.PIPE)
        cls.addClassCleanup(server.communicate)
        cls.addClassCleanup(server.terminate)
        url = json.loads(server.stdout.readline())["url"]
        os.environ["no_proxy"] = "127.0.0.1"

        def files(sae):
            return f"{directory}/sae-{sae}.crt", f"{directory}/sae-{sae}.key"

        ca = f"{directory}/ca.crt"
        cls.alice = ETSI014Client(url, client_cert=files("alice"), verify=ca)
        cls.addClassCleanup(cls.alice.close)
        cls.bob = QKD014Client(url.removeprefix("https://"), *files("bob"), ca)
        until("the simulator yields a key", lambda: cls.alice.status("bob").stored_key_count, 120)

    def test_both_read_the_status(self):
        self.assertEqual(self.alice.status("bob").target_kme_id, "kme-bob")
        code, status = self.bob.get_status("alice")
        self.assertEqual((code, status.master_sae_id, status.key_size), (200, "bob", 256))

    def test_keys_issued_to_alice_match_at_bob_and_are_delivered_once(self):
        for method in ("GET", "POST"):
            issued = self.alice.get_enc_keys("bob", number=3, size=512, method=method)
            self.assertEqual([len(key.key) for key in issued], [64] * 3)
            self.assertEqual(len({key.key for key in issued}), 3)
            self.assertTrue(all(uuid.UUID(key.key_id).version == 4 for key in issued))
            self.assertTrue(all(key.key_extension["entangle_simulated"] for key in issued))
            ids = [key.key_id for key in issued]
            code, fetched = self.bob.get_key_with_key_IDs("alice", ids)
            self.assertEqual(code, 200)
            self.assertEqual([base64.b64decode(key.key) for key in fetched.keys], [key.key for key in issued])
            code, error = self.bob.get_key_with_key_IDs("alice", ids)
            self.assertEqual((code, error.message), (400, "one or more keys specified are not found on KME"))

    def test_keys_issued_to_bob_match_at_alice(self):
        for options, count in (({}, 1), ({"number": 2, "size": 128}, 2)):
            code, issued = self.bob.get_key("alice", **options)
            self.assertEqual((code, len(issued.keys)), (200, count))
            fetched = self.alice.get_dec_keys("bob", key_ids=[key.key_id for key in issued.keys])
            self.assertEqual([key.key for key in fetched], [base64.b64decode(key.key) for key in issued.keys])

    def test_both_understand_errors(self):
        with self.assertRaises(KMEHTTPError) as refused:
            self.alice.get_enc_keys("bob", size=257)
        self.assertEqual(refused.exception.status_code, 400)
        code, error = self.bob.get_key("alice", extension_mandatory=[{"vendor_route": "x"}])
        self.assertEqual((code, error.message), (400, "not all extension_mandatory parameters are supported"))


if __name__ == "__main__":
    unittest.main()
