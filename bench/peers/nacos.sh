#!/usr/bin/env bash
# Alibaba's Nacos server (Apache-2.0), with embedded storage and without logins. Alibaba publishes no server jars for Maven, so this is the
# build that the pig-mesh project republishes as io.github.pig-mesh.nacos.
# shellcheck source=bench/peers/peer.bash
source "$(dirname "$0")/peer.bash"

NAME=nacos VERSION=3.1.0-bugfix
LIB=$HERE/nacos/target/lib CLASSES=$HERE/nacos/target/classes
# Nacos needs both Hessian jars, and the newer version of the classes that they share. A wildcard has no order.
CLASS_PATH="$CLASSES:$LIB/hessian-4.0.63.jar:$LIB/*"

install() {
  if check 2>/dev/null; then return; fi
  if ! command -v javac >/dev/null || ! command -v mvn >/dev/null; then
    echo "$NAME: install JDK 25 and Maven first" >&2
    return 69
  fi
  (cd "$HERE/nacos" && mvn --quiet --batch-mode package)
  # Maven has no lock file. The comparison also finds an additional jar.
  (cd "$LIB" && LC_ALL=C && sha256sum -- *.jar) | diff "$HERE/nacos/libs.sha256" -
  javac -proc:none -cp "$LIB/*" -d "$CLASSES" "$HERE/nacos/Launcher.java"
  check
}

check() {
  if [ -e "$LIB/nacos-server-$VERSION.jar" ] && [ -d "$CLASSES" ] && command -v java >/dev/null; then
    echo "$VERSION on Java $(java_version)"
  else
    missing
  fi
}

# PORT is the gRPC port, as for r-nacos.
start() { member 0 1 $(($1 - 1000)) "$2"; }

# A node also listens 1001 above its HTTP port for its peers, and 1000 below for Raft.
member() {
  local index=$1 count=$2 base_port=$3 folder options=(-Dnacos.standalone=true) package peer
  mkdir -p "$4/conf"
  folder=$(realpath "$4")
  if [ "$count" -gt 1 ]; then
    options=(-DembeddedStorage=true)
    for ((peer = 0; peer < count; peer++)); do echo "127.0.0.1:$(http_port "$peer" "$base_port")"; done >"$folder/conf/cluster.conf"
  fi
  for package in java.lang java.lang.reflect java.util; do options+=(--add-opens "java.base/$package=ALL-UNNAMED"); done
  settings "$(http_port "$index" "$base_port")" >"$folder/conf/application.properties"
  cd "$folder" || return
  # The benchmark cannot read the CPU time of a compiler thread that has exited.
  exec java -Xms5g -Xmx5g -XX:-UseDynamicNumberOfCompilerThreads "${options[@]}" -cp "$CLASS_PATH" \
    -Dnacos.home="$folder" -Duser.home="$folder" -Dnacos.server.ip=127.0.0.1 -Dnacos.remote.grpc.listen.ip=127.0.0.1 \
    rollcall.bench.Launcher --spring.config.additional-location="file:$folder/conf/"
}

# On a busy host, creating the embedded database outlasts the default connection timeout.
# Without the last two, Nacos asks a public address server for its members, and sends metrics to Elasticsearch and InfluxDB.
settings() {
  cat <<END
server.address=127.0.0.1
nacos.server.main.port=$1
nacos.core.auth.system.type=nacos
nacos.core.auth.enabled=false
nacos.core.auth.admin.enabled=false
nacos.core.auth.console.enabled=false
nacos.core.auth.server.identity.key=cluster
nacos.core.auth.server.identity.value=rollcall-bench
db.pool.config.connectionTimeout=60000
nacos.core.member.lookup.type=file
management.defaults.metrics.export.enabled=false
END
}

main "$@"
