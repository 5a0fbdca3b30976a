"""What a test commands: one JSON command a line on standard input, one JSON event a line on standard output.

Times are those of the monotonic clock that every process of one host shares. Ends when standard input closes, so a dead test leaves no driver
behind.
"""

import asyncio
import json
import os
import sys
import time
from urllib.parse import parse_qsl


def say(event, at=None, **fields):
    # One write, because listeners run on other threads and `print` writes the line end separately.
    sys.stdout.write(json.dumps({'event': event, 'at': at or time.monotonic_ns(), **fields}) + '\n')
    sys.stdout.flush()


async def obey(commands):
    """Has the method of its name follow each command, one after the other."""
    # The clients write logs and copies of lists where they are.
    folder = os.path.join(sys.prefix, 'run')
    os.makedirs(folder, exist_ok=True)
    os.chdir(folder)
    say('ready')
    read = asyncio.get_running_loop().run_in_executor
    while line := await read(None, sys.stdin.readline):
        command = json.loads(line)
        at = time.monotonic_ns()
        try:
            await getattr(commands, command['do'])(command)
            say('done', at, id=command['id'])
        except Exception as error:
            say('failed', at, id=command['id'], message=repr(error))
    os._exit(0)


def instance(text):
    """An address, with its metadata behind a question mark."""
    address, _, query = text.partition('?')
    ip, _, port = address.rpartition(':')
    return ip, int(port), dict(parse_qsl(query))


def clusters(instances):
    """Instances as they are told: of each its cluster, address and port, and metadata."""
    told = {}
    for cluster, ip, port, metadata in instances:
        query = '&'.join(f'{key}={value}' for key, value in sorted(metadata.items()))
        told.setdefault(cluster, []).append(f'{ip}:{port}' + (query and f'?{query}'))
    return told
