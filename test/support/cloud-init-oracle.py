"""Runs in a guest. Reads a key and user data in Base64 as JSON, and prints what the guest's cloud-init makes of each."""
import base64
import json
import logging
import sys
import tempfile
from unittest import mock

from cloudinit import distros, handlers, helpers, user_data, util
from cloudinit.config import cc_ssh
from cloudinit.handlers.cloud_config import CloudConfigPartHandler


class Warnings(logging.Handler):
    count = 0

    def emit(self, record):
        self.count += 1


def load(data, paths):
    handler = CloudConfigPartHandler(paths)
    known = helpers.ContentHandlers()
    known.register(handler)
    state = {"handlers": known, "data": None, "frequency": "always", "excluded": []}

    def handle(state, filename, payload, headers):
        if headers["Content-Type"] != "text/x-shellscript":
            handlers.walker_callback(state, filename, payload, headers)

    handlers.walk(user_data.UserDataProcessor(paths).process(data), handle, state)
    return handler.cloud_buf or {}


def logs_in(settings, key, paths):
    base = util.read_conf("/etc/cloud/cloud.cfg")
    settings = util.mergemanydict([{"ssh_deletekeys": False, "ssh_genkeytypes": []}, settings, base])
    cloud = mock.Mock(distro=distros.fetch("debian")("debian", base["system_info"], paths))
    cloud.get_public_ssh_keys = lambda: [key]
    with mock.patch.object(cc_ssh.ssh_util, "setup_user_keys") as setup:
        cc_ssh.handle("ssh", settings, cloud, logging.getLogger(), [])
    given = any(key in call.args[0] and not call.kwargs.get("options") for call in setup.call_args_list)
    return given or key.split()[1] in str(settings["users"])


def judge(data, key, paths):
    warnings = Warnings(logging.WARNING)
    logging.getLogger().handlers = [warnings]
    settings = load(data, paths)
    return {"loads": warnings.count == 0, "logsIn": logs_in(settings, key, paths)}


with tempfile.TemporaryDirectory() as folder:
    question = json.load(sys.stdin)
    paths = helpers.Paths({"cloud_dir": folder}, mock.Mock(get_instance_id=lambda: "test"))
    answers = {name: judge(base64.b64decode(data), question["key"], paths) for name, data in question["cases"].items()}
    print(json.dumps(answers))
