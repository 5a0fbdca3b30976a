# Installs missing Debian packages. Sourced by the scripts of this folder.

have() { command -v "$1" >/dev/null 2>&1; }

# Without root or apt-get, names the packages and fails.
install_packages() {
  if [ "$(id -u)" -ne 0 ] || ! have apt-get; then
    echo "$0: install these packages first: $*" >&2
    return 69
  fi
  if [ -z "${has_package_lists-}" ]; then apt-get update --quiet=2; fi
  has_package_lists=1
  DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends "$@"
}

# Installs the package of each command that is missing: need COMMAND:PACKAGE...
need() {
  local pair missing=()
  for pair in "$@"; do
    have "${pair%%:*}" || missing+=("${pair#*:}")
  done
  if [ ${#missing[@]} -gt 0 ]; then install_packages "${missing[@]}"; fi
}
