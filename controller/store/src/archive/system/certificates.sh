#!/bin/bash
# Creates NAME.key, and NAME.crt with its chain.
set -eu

# NAME COMMON_NAME ISSUER [EXTENSIONS [OPTION...]]. Without extensions, OpenSSL 3.0 writes X.509 version 1.
issue() {
  local name=$1 common=$2 issuer=$3 options=("${@:5}")
  if [ -n "${4-}" ]; then
    tr ' ' '\n' <<<"$4" >extensions
    options+=(-extfile extensions)
  fi
  if [ "$issuer" = self ]; then
    options+=(-signkey "$name.key")
  else
    options+=(-CA "$issuer.crt" -CAkey "$issuer.key")
  fi
  openssl req -new -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj "/CN=$common" -keyout "$name.key" -out request
  openssl x509 -req -in request -out "$name.crt" "${options[@]}"
  [ "$issuer" = self ] || cat "$issuer.crt" >>"$name.crt"
}

ca=basicConstraints=critical,CA:TRUE
issue root root self $ca
issue namesake root self $ca
issue self-signed localhost self $ca
issue intermediate intermediate root $ca
issue last last root $ca,pathlen:0
issue too-deep too-deep last $ca
issue constrained constrained root "$ca nameConstraints=permitted;DNS:example.org"
issue no-ca no-ca root basicConstraints=CA:FALSE
issue no-signer no-signer root "$ca keyUsage=digitalSignature"
issue expired-ca expired-ca root $ca -days -1
issue client longspan root
for issuer in root namesake intermediate last too-deep no-ca no-signer expired-ca client; do
  issue of-$issuer localhost $issuer
done
issue of-constrained localhost constrained subjectAltName=IP:192.0.2.1
issue modern db root subjectAltName=DNS:localhost
issue alias localhost root subjectAltName=DNS:db.example.org
issue common-name localhost root basicConstraints=CA:FALSE
issue instance project:instance root basicConstraints=CA:FALSE
issue for-clients localhost root "$ca extendedKeyUsage=clientAuth"
issue expired localhost root '' -days -1
