"""Runs the calls that only the Python SDK 3 has: prompts, MCP servers and agent cards."""

import asyncio
import os
from typing import Any

from commands import obey, say
from v2.nacos import ClientConfigBuilder
from v2.nacos.ai.model import ai_param as param
from v2.nacos.ai.model.prompt.prompt import Prompt
from v2.nacos.ai.nacos_ai_service import NacosAIService

Command = dict[str, Any]


class Driver:
    async def connect_ai(self, command: Command) -> None:
        home = os.environ['DRIVER_HOME']
        config = ClientConfigBuilder().server_address(command['servers']).log_dir(home).cache_dir(home)
        self.ai = await NacosAIService.create_ai_service(config.username(command['user']).password(command['password']).build())

    async def follow_prompt(self, command: Command) -> None:
        async def report(key: str, prompt: Prompt | None) -> None:
            say('config', name=command['name'], value=prompt.render() if prompt else None)

        subscription = param.SubscribePromptParam(
            prompt_key=command['key'], version=command.get('version'), label=command.get('label'), subscribe_callback=report
        )
        await report(command['key'], await self.ai.subscribe_prompt(subscription))

    async def release_mcp_server(self, command: Command) -> None:
        await self.ai.release_mcp_server(param.ReleaseMcpServerParam(server_spec=command['server'], tool_spec=command['tools']))

    async def release_agent(self, command: Command) -> None:
        await self.ai.release_agent_card(param.ReleaseAgentCardParam(agent_card=command['card']))

    async def register_endpoints(self, command: Command) -> None:
        endpoint = {'address': command['host'], 'port': command['port'], 'version': command['version']}
        await self.ai.register_mcp_server_endpoint(param.RegisterMcpServerEndpointParam(mcp_name=command['name'], **endpoint))
        await self.ai.register_agent_endpoint(param.RegisterAgentEndpointParam(agent_name=command['name'], **endpoint))

    async def get_mcp_server(self, command: Command) -> None:
        server = await self.ai.get_mcp_server(param.GetMcpServerParam(mcp_name=command['name']))
        say('result', result=server.model_dump(mode='json'))

    async def get_agent(self, command: Command) -> None:
        card = await self.ai.get_agent_card(param.GetAgentCardParam(agent_name=command['name']))
        say('result', result=card.model_dump(mode='json', by_alias=True))


asyncio.run(obey(Driver()))
