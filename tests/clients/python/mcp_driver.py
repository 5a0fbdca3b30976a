"""Runs an MCP server with `nacos-mcp-wrapper-python`, or is the MCP client of a `nacos-mcp-router` process."""

import asyncio
import os
import sys
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from commands import obey, say
from mcp import ClientSession, StdioServerParameters, stdio_client
from nacos_mcp_wrapper.server.nacos_mcp import NacosMCP
from nacos_mcp_wrapper.server.nacos_settings import NacosSettings

Command = dict[str, Any]

# The router downloads its embedding model unless it finds it in this folder of its home directory.
MODEL_CACHE = '.cache/chroma/onnx_models/all-MiniLM-L6-v2/onnx'
MODEL = Path(__file__).resolve().parent / 'target/model'
NO_TELEMETRY = {'ANONYMIZED_TELEMETRY': 'False', 'ORT_DISABLE_TELEMETRY': '1', 'HF_HUB_OFFLINE': '1', 'OTEL_SDK_DISABLED': 'true'}


def add(a: int, b: int) -> int:
    """Adds two numbers"""
    return a + b


class Driver:
    async def serve(self, command: Command) -> None:
        host, port = command['host'], command['port']
        settings = NacosSettings(SERVER_ADDR=command['servers'], USERNAME=command['user'], PASSWORD=command['password'], SERVICE_IP=host)
        # The router opens no session, so the server is stateless. At a lower level, the access log goes to standard output.
        server = NacosMCP(command['name'], command['version'], settings, host=host, port=port, stateless_http=True, log_level='WARNING')
        server.add_tool(add)
        self.serving = asyncio.create_task(server.run_streamable_http_async())

    async def start_router(self, command: Command) -> None:
        cache = Path.home() / MODEL_CACHE
        cache.mkdir(parents=True)
        for file in [*MODEL.glob('*.*'), MODEL / 'onnx/model.onnx']:
            (cache / file.name).symlink_to(file)
        login = {'NACOS_ADDR': command['servers'], 'NACOS_USERNAME': command['user'], 'NACOS_PASSWORD': command['password']}
        variables = login | NO_TELEMETRY | {'UPDATE_INTERVAL': '10'}
        # The router exits when this process does, because its input closes.
        program = StdioServerParameters(command=sys.executable, args=['-m', 'nacos_mcp_router'], env=variables)
        self.contexts = AsyncExitStack()
        streams = await self.contexts.enter_async_context(stdio_client(program))
        self.router = await self.contexts.enter_async_context(ClientSession(*streams))
        await self.router.initialize()

    async def call_router(self, command: Command) -> None:
        result = await self.router.call_tool(command['name'], command['arguments'])
        say('result', result=result.content[0].text)


# Both libraries keep their logs and caches in the home directory.
os.environ['HOME'] = os.environ['DRIVER_HOME']
asyncio.run(obey(Driver()))
