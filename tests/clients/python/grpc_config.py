"""The commands for the gRPC config client. Its snapshots are off, so every value comes from a server."""

import os

from commands import say
from v2.nacos import ClientConfigBuilder, ConfigParam, NacosConfigService
from v2.nacos.common.client_config import TLSConfig

GROUP = 'DEFAULT_GROUP'
# The prefix of the variables from which the Go SDK reads its TLS settings.
TLS = 'nacos_remote_client_rpc_tls_'


def tls():
    keys = ('trustCollectionChainPath', 'certChainFile', 'certPrivateKey')
    return TLSConfig(True, True, *(os.environ[TLS + key] for key in keys)) if TLS + 'enable' in os.environ else None


class ConfigCommands:
    async def connect_config(self, command):
        home = os.environ['DRIVER_HOME']
        builder = ClientConfigBuilder().server_address(command['servers']).log_dir(home).cache_dir(home).tls_config(tls())
        if command['instance']:
            builder = builder.namespace_id(command['instance'])
        if command['user']:
            builder = builder.username(command['user']).password(command['password'])
        config = builder.build()
        config.disable_use_config_cache = True
        self.configs = await NacosConfigService.create_config_service(config)

    async def get_config(self, command):
        content = await self.configs.get_config(ConfigParam(data_id=command['dataId'], group=GROUP))
        say('entry', name=command['dataId'], value=content or None)

    async def publish_config(self, command):
        entry = ConfigParam(data_id=command['dataId'], group=GROUP, content=command['value'], cas_md5=command['casMd5'] or '')
        assert await self.configs.publish_config(entry), 'the server refused the request'

    async def remove_config(self, command):
        assert await self.configs.remove_config(ConfigParam(data_id=command['dataId'], group=GROUP)), 'the server refused the request'

    async def listen_config(self, command):
        async def on_change(_namespace, _group, data_id, content):
            say('config', name=data_id, value=content or None)

        await self.configs.add_listener(command['dataId'], GROUP, on_change)
