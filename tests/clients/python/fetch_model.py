"""Downloads the router's embedding model into `target/model`, and verifies it against `model.sha256`."""

import hashlib
import os
import sys
from pathlib import Path


def main() -> None:
    # The library reads this variable when it is imported.
    os.environ['HF_HUB_DISABLE_TELEMETRY'] = '1'
    from huggingface_hub import hf_hub_download

    for line in Path('model.sha256').read_text().splitlines():
        checksum, name = line.split()
        file = Path(hf_hub_download('Xenova/all-MiniLM-L6-v2', name, local_dir='target/model'))
        if hashlib.sha256(file.read_bytes()).hexdigest() != checksum:
            sys.exit(f'{file} does not match its checksum in model.sha256')


main()
