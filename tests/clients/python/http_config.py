"""The commands for the HTTP config client. Its snapshots are off, so every value comes from a server."""

import ctypes
import multiprocessing
import os
import signal

from commands import say
from nacos import NacosClient

GROUP = 'DEFAULT_GROUP'
TIMEOUT_SECONDS = 10
PR_SET_PDEATHSIG = 1

# The client forks a helper process for its listeners, which must not outlive a killed driver.
multiprocessing.set_start_method('fork')
os.register_at_fork(after_in_child=lambda: ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL))


class ConfigCommands:
    async def connect_config(self, command):
        self.configs = NacosClient(
            command['servers'], namespace=command['instance'], username=command['user'], password=command['password'], logDir='log'
        )
        home = os.environ['DRIVER_HOME']
        self.configs.set_options(no_snapshot=True, snapshot_base=home, failover_base=home, default_timeout=TIMEOUT_SECONDS)

    async def get_config(self, command):
        say('entry', name=command['dataId'], value=self.configs.get_config(command['dataId'], GROUP))

    async def publish_config(self, command):
        assert command['casMd5'] is None, 'this client has no compare-and-set'
        assert self.configs.publish_config(command['dataId'], GROUP, command['value']), 'the server refused the request'

    async def remove_config(self, command):
        assert self.configs.remove_config(command['dataId'], GROUP), 'the server refused the request'

    async def listen_config(self, command):
        def on_change(change):
            say('config', name=change['data_id'], value=change['content'])

        self.configs.add_config_watcher(command['dataId'], GROUP, on_change)
