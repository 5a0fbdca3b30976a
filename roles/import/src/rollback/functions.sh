#!/bin/sh
# Prepares Nacos for the return of its clients. It is safe to repeat.
# If Nacos requires a login, pass the password on standard input or in NACOS_PASSWORD.
nacos='' token='' failures=0

# Prints the first line of a file in UTF-8 or UTF-16, without a byte order mark.
read_password() {
  # A variable cannot hold zero bytes, so it gets octal escapes.
  bytes=$(od -An -v -to1 | tr -d ' \n' | sed 's/.../\\0&/g')
  case $bytes in
    '\0377\0376'* | '\0376\0377'*) printf %b "$bytes" | iconv -f UTF-16 -t UTF-8 ;;
    *) printf %b "${bytes#'\0357\0273\0277'}" ;;
  esac | tr '\r' '\n' | head -n 1
}

log_in() {
  if [ -t 0 ]; then password=''; else password=$(read_password); fi
  token=$(printf %s "${password:-${NACOS_PASSWORD-}}" |
    curl -gsS -m 30 "$nacos/$1" -d "$2" --data-urlencode password@- |
    sed -n 's/.*"accessToken": *"\([^"]*\)".*/\1/p')
  if [ -z "$token" ]; then
    echo "cannot log in to $nacos, so nothing was changed; check Nacos and the password" >&2
    exit 1
  fi
}

send() {
  response=$(curl -gsS -m 30 -X "$1" "$nacos/$2&accessToken=$token" 2>&1)
  case $response in
    ok | *'"code":0'*) ;;
    *)
      printf 'failed: %s %s: %s\n' "$1" "$2" "$response" >&2
      failures=$((failures + 1))
      ;;
  esac
}

finish() {
  if [ "$failures" -gt 0 ]; then
    echo "Nacos is not ready; failed requests: $failures" >&2
    exit 1
  fi
  echo 'Nacos has accepted all changes'
}
