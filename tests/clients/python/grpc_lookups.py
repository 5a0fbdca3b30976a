"""Concurrent lookups. The first lookup of a service subscribes, and later ones read the client's cache."""

import asyncio

from commands import clusters, say
from v2.nacos import ListInstanceParam

TASKS = 8


class LookupCommands:
    async def look_up(self, command):
        services = iter(command['values'])
        await asyncio.gather(*(self._look_up_each(services) for _ in range(TASKS)))

    async def _look_up_each(self, services):
        for service in services:
            try:
                instances = await self.naming.list_instances(ListInstanceParam(service_name=service, subscribe=True, healthy_only=None))
            except Exception as error:  # noqa: BLE001 - the test gets every error of the SDK
                say('error', message=f'{service}: {error!r}')
            else:
                say('data', name=service, zones=clusters((it.clusterName, it.ip, it.port, it.metadata) for it in instances))
