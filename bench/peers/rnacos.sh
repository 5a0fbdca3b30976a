#!/usr/bin/env bash
# r-nacos: the naming service of Nacos in Rust, built from crates.io.
source "$(dirname "$0")/peer.bash"

NAME=rnacos VERSION=0.8.8
PROGRAM=$HERE/rnacos/target/bin/rnacos

install() {
  if check 2>/dev/null; then return; fi
  if ! command -v cargo >/dev/null; then
    echo "$NAME: needs cargo: install Rust with rustup" >&2
    return 69
  fi
  # One job: whatever else runs here goes on.
  cargo install --locked --jobs 1 --version "$VERSION" --root "$HERE/rnacos/target" "$NAME"
  check
}

check() {
  if [ -x "$PROGRAM" ]; then echo "$VERSION"; else missing; fi
}

# PORT is the gRPC port, and the next one serves HTTP.
start() { serve $(($1 + 1)) "$1" "$2"; }

# The first node forms the cluster, and the others join it.
member() {
  local index=$1 base_port=$3 port
  port=$(http_port "$index" "$base_port")
  export RNACOS_RAFT_NODE_ID=$((index + 1))
  if [ "$index" -gt 0 ]; then
    export RNACOS_RAFT_JOIN_ADDR=127.0.0.1:$((base_port + 1000))
    # A node asks to join only once, so the first one must lead by then, and have no other join in progress.
    sleep $((3 * index))
  fi
  serve "$port" $((port + 1000)) "$4"
}

serve() {
  export RNACOS_SDK_HOST=127.0.0.1 RNACOS_HTTP_PORT=$1 RNACOS_GRPC_PORT=$2 RNACOS_DATA_DIR=$3
  export RNACOS_HTTP_CONSOLE_PORT=0 RNACOS_RAFT_NODE_ADDR=127.0.0.1:$2 RUST_LOG=warn
  # Idle clients get no health checks while the other servers have their turns.
  export RNACOS_GRPC_DETECTION_TIMEOUT_SECOND=3600
  exec "$PROGRAM"
}

main "$@"
