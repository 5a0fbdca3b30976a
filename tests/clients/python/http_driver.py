"""Puts the published Nacos client for Python that speaks HTTP under the command of a test."""

import asyncio

from nacos import NacosClient
from nacos.listener import SubscribeListener

from commands import clusters, instance, obey, say
from http_config import ConfigCommands

BEAT_SECONDS = 5
LOOK_SECONDS = 1


class Driver(ConfigCommands):
    def __init__(self):
        self.client = None
        self.names = {}
        self.published = {}

    async def connect(self, command):
        address = f"{command['host']}:{command['port']}"
        self.client = NacosClient(address, namespace=command['instance'], logDir='log')

    async def publish(self, command):
        self.names[command['name']] = command['dataId']
        await self.republish(command)

    async def republish(self, command):
        await self.replace(command['name'], [instance(value) for value in command['values']])

    async def replace(self, name, instances):
        service, former = self.names[name], self.published.get(name, [])
        for ip, port, metadata in instances:
            is_taken = self.client.add_naming_instance(service, ip, port, metadata=metadata, heartbeat_interval=BEAT_SECONDS)
            assert is_taken, 'the server did not take it'
        stays = {(ip, port) for ip, port, _ in instances}
        for ip, port, _ in former:
            if (ip, port) not in stays:
                self.client.remove_naming_instance(service, ip, port)
        self.published[name] = instances

    async def subscribe(self, command):
        name, service = command['name'], command['dataId']
        self.names[name] = service
        # Of the first list it tells nothing, and of later ones what is different.
        say('data', name=name, zones=self.list(service))
        listener = SubscribeListener(lambda *_: say('data', name=name, zones=self.list(service)), name)
        self.client.subscribe(listener, LOOK_SECONDS, service)

    async def unregister(self, command):
        if command['name'] in self.published:
            await self.replace(command['name'], [])
        else:
            self.client.unsubscribe(self.names[command['name']])

    async def peek(self, command):
        say('peek', name=command['name'], zones=self.list(self.names[command['name']]))

    def list(self, service):
        hosts = self.client.list_naming_instance(service)['hosts']
        return clusters((it['clusterName'], it['ip'], it['port'], it['metadata']) for it in hosts)


asyncio.run(obey(Driver()))
