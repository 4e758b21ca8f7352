#!/bin/sh
# Creates certificates with openssl: a private CA, one certificate per node (with its host names and the identity URI that
# peers verify), and client and admin certificates. It is idempotent: valid files are kept, and missing, expiring or
# mismatched ones are created. Running nodes reload the new files automatically.
set -eu

usage() {
  cat <<'END'
usage: ./certs.sh [--dir DIR] [--days N] [NAME...]

Writes NAME.crt and NAME.key for each NAME, and the CA that signs them (ca.crt, ca.key), to certs/.
In a new directory, the default names are the nodes node1 to node4, the clients "root" and "nobody", and the
administrator "admin".

  NAME                  a node; its certificate is valid for NAME, localhost and 127.0.0.1
  NAME=HOST[,HOST...]   a node with additional host names or IP addresses
  client:NAME           a client; NAME is its user name in access rules
  admin:NAME            a client that may use roundhouse.v1.Admin (status, leave, replace, verify …)

  --dir DIR             output directory [certs]
  --days N              validity of the certificates in days [365]; the CA is valid for ten years
  --renew-days N        renew certificates that expire within N days [30]
  -h, --help            show this help

Valid files are kept, so run it again to renew certificates, add names or repair broken files. Without names, it checks
every certificate that it created earlier, and adds none. Keep ca.key off the nodes: anyone who has it can issue certificates.

  ./certs.sh                                 # everything that docker-compose.tls.yml needs
  ./certs.sh node5 node6=10.0.0.6,n6.lan     # more nodes
  ./certs.sh client:ada admin:bob            # more users
END
}

fail() { printf 'certs.sh: %s\n' "$*" >&2 && exit 1; }
say() { printf '%s\n' "$*"; }
# misused MESSAGE…: reports a usage error.
misused() { printf 'certs.sh: %s (./certs.sh --help)\n' "$*" >&2 && exit 2; }
positive() { case $2 in '' | *[!0-9]* | ??????*) misused "$1: '$2' is not a number of days" ;; esac; }

dir=certs
days=365
renew_days=30
ca_days=3650
names=
while [ $# -gt 0 ]; do
  case $1 in
    -h | --help) usage && exit 0 ;;
    --dir | --days | --renew-days) [ $# -ge 2 ] || misused "$1 needs a value" ;;
  esac
  case $1 in
    --dir) dir=$2 && shift ;;
    --days) positive "$1" "$2" && days=$2 && shift ;;
    --renew-days) positive "$1" "$2" && renew_days=$2 && shift ;;
    -*) misused "unknown option $1" ;;
    '' | *[[:space:]]*) misused "'$1' is not a valid name" ;;
    *) names="$names $1" ;;
  esac
  shift
done
[ "$days" -gt 0 ] || misused "--days: '$days' is not a number of days"
# Otherwise a new certificate would already be due for renewal, and every run would replace it.
[ "$renew_days" -lt "$days" ] || renew_days=$((days / 2))
all=
[ -n "$names" ] || all=yes
if [ -n "$all" ]; then
  # A directory in use gets a default name only to repair its files. A new one could grant access that nobody requested.
  issued=
  for file in "$dir"/*.crt; do [ ! -e "$file" ] || [ "$file" = "$dir/ca.crt" ] || issued=yes; done
  for each in node1 node2 node3 node4 client:root client:nobody admin:admin; do
    file=$dir/${each#*:}
    if [ -n "$issued" ]; then
      [ -e "$file.crt" ] || [ -e "$file.key" ] || continue
      # The loop over the directory finds a readable certificate, and keeps its kind.
      ! openssl x509 -in "$file.crt" -noout 2>/dev/null || continue
    fi
    names="$names $each"
  done
fi
command -v openssl >/dev/null || fail 'openssl is not installed (Debian: apt-get install openssl)'
# `openssl x509` loads all system CAs on every call, and none of them is needed here.
export SSL_CERT_FILE=/dev/null

# Validate all names before writing anything.
for each in $names; do
  name=${each%%=*}
  case $name in client:* | admin:*) case $each in *=*) misused "$each: only nodes have host names" ;; esac ;; esac
  name=${name#client:}
  name=${name#admin:}
  case $name in
    ca) misused "'ca' is the name of the CA" ;;
    '' | [!A-Za-z0-9]* | *[!A-Za-z0-9._-]*) misused "'$name' is not a valid name: use letters, digits, dots, dashes or underscores" ;;
  esac
  [ ${#name} -le 64 ] || misused "'$name' is too long: at most 64 characters"
  case $each in *=*) case ${each#*=} in '' | *[!A-Za-z0-9.,:_-]*) misused "'$each': expected comma-separated host names after the =" ;; esac ;; esac
done

umask 077
# The directory is world-readable: certificates are public, and keys have their own permissions.
[ -d "$dir" ] || { mkdir -p "$dir" && chmod 755 "$dir"; }
work=$(mktemp -d "$dir/.making.XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

seconds=86400
made=0
kept=0

# quiet COMMAND…: shows the command's output only if it fails.
quiet() { "$@" >"$work/output" 2>&1 || { cat "$work/output" >&2 && fail "failed: $*"; }; }

# fits NAME: true if the certificate and the key exist, are readable and match.
fits() {
  [ -f "$dir/$1.crt" ] && [ -f "$dir/$1.key" ] &&
    openssl x509 -in "$dir/$1.crt" -noout -pubkey >"$work/a" 2>/dev/null &&
    openssl pkey -in "$dir/$1.key" -pubout >"$work/b" 2>/dev/null && cmp -s "$work/a" "$work/b"
}

# key NAME: creates a key unless a usable one exists, so that the old and the new certificate both match it.
key() {
  if ! openssl pkey -in "$dir/$1.key" -noout 2>/dev/null; then
    quiet openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$work/$1.key"
    mv "$work/$1.key" "$dir/$1.key"
  fi
}

# --- The CA -------------------------------------------------------------------------------------------------------------

why=
if [ ! -f "$dir/ca.crt" ]; then
  why='it is new'
elif ! openssl x509 -in "$dir/ca.crt" -noout 2>/dev/null; then
  fail "$dir/ca.crt is not a certificate: repair it, or remove it to reissue all certificates"
elif ! openssl x509 -in "$dir/ca.crt" -noout -checkend 0 >/dev/null; then
  why='the old one has expired'
elif [ -f "$dir/ca.key" ] && ! fits ca; then
  fail "$dir/ca.key does not match $dir/ca.crt: remove the wrong one (removing ca.crt reissues all certificates)"
fi
if [ -n "$why" ]; then
  key ca
  cat >"$work/ca.cnf" <<END
[req]
prompt = no
distinguished_name = name
x509_extensions = ca
[name]
O = Roundhouse
CN = Roundhouse CA $(openssl rand -hex 4)
[ca]
basicConstraints = critical, CA:true, pathlen:0
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
END
  quiet openssl req -x509 -new -sha256 -config "$work/ca.cnf" -key "$dir/ca.key" -days "$ca_days" -out "$work/ca.crt"
  chmod 644 "$work/ca.crt"
  mv "$work/ca.crt" "$dir/ca.crt"
  made=$((made + 1))
  say "created  $dir/ca.crt: $why"
else
  kept=$((kept + 1))
fi

# --- Certificates -------------------------------------------------------------------------------------------------------

# alternatives NAME KIND HOSTS: prints the subject alternative names in openssl's configuration syntax.
alternatives() {
  [ "$2" = node ] || return 0
  printf 'DNS:%s,DNS:localhost,IP:127.0.0.1' "$1"
  for host in $(printf %s "$3" | tr ',' ' '); do
    case $host in
      *:*) printf ',IP:%s' "$host" ;;
      *[!0-9.]*) printf ',DNS:%s' "$host" ;;
      *) printf ',IP:%s' "$host" ;;
    esac
  done
  printf ',URI:roundhouse://node/%s' "$1"
}

# reason_to_issue NAME: prints why the certificate must be issued, or nothing if it is valid.
reason_to_issue() {
  name=$1
  if [ ! -f "$dir/$name.crt" ]; then
    echo 'it is new'
  elif ! fits "$name"; then
    echo 'the old one did not match its key'
  elif ! openssl x509 -in "$dir/$name.crt" -noout -checkend 0 >/dev/null; then
    echo 'the old one had expired'
  elif ! openssl x509 -in "$dir/$name.crt" -noout -checkend $((renew_days * seconds)) >/dev/null; then
    echo "the old one would have expired within $renew_days days"
  elif ! openssl verify -CAfile "$dir/ca.crt" "$dir/$name.crt" >/dev/null 2>&1; then
    echo 'the old one was signed by another CA'
  fi
}

# kind_of NAME: prints node, client, admin or foreign, based on the certificate's subject.
kind_of() {
  case $(openssl x509 -in "$dir/$1.crt" -noout -subject -nameopt RFC2253 2>/dev/null) in
    *OU=node,O=Roundhouse) echo node ;;
    *OU=admin,O=Roundhouse) echo admin ;;
    *,O=Roundhouse) echo client ;;
    *) echo foreign ;;
  esac
}

# old_hosts NAME: prints the certificate's host names, except those that every node has.
old_hosts() {
  openssl x509 -in "$dir/$1.crt" -noout -ext subjectAltName 2>/dev/null | sed 1d | tr ',' '\n' |
    sed -n 's/^ *DNS://p; s/^ *IP Address://p' | grep -vxF -e "$1" -e localhost -e 127.0.0.1 | tr '\n' ',' | sed 's/,$//'
}

# differs NAME: true if the certificate does not match the configuration. Both are compared in openssl's output, because
# openssl normalizes addresses.
differs() {
  openssl x509 -in "$dir/$1.crt" -noout -subject -ext subjectAltName,extendedKeyUsage >"$work/is" 2>/dev/null || true
  openssl req -x509 -new -config "$work/$1.cnf" -extensions usage -key "$dir/$1.key" -days 1 -out "$work/wish.crt" 2>/dev/null &&
    openssl x509 -in "$work/wish.crt" -noout -subject -ext subjectAltName,extendedKeyUsage >"$work/wish" 2>/dev/null || true
  ! cmp -s "$work/is" "$work/wish"
}

if [ -n "$all" ]; then
  for file in "$dir"/*.crt; do
    name=${file##*/}
    name=${name%.crt}
    kind=$(kind_of "$name")
    case " $names " in *" $name "* | *":$name "*) continue ;; esac
    case $kind:$name in
      foreign:* | *:ca) ;;
      node:*) names="$names $name" ;;
      *) names="$names $kind:$name" ;;
    esac
  done
fi

for each in $names; do
  kind=node
  hosts=
  name=$each
  case $each in
    client:*) kind=client && name=${each#client:} ;;
    admin:*) kind=admin && name=${each#admin:} ;;
    *=*) name=${each%%=*} && hosts=${each#*=} ;;
  esac
  if [ -f "$dir/$name.crt" ]; then
    # Never turn a node certificate into a client certificate by accident, or the reverse.
    old=$(kind_of "$name")
    if [ "$old" = foreign ] && openssl x509 -in "$dir/$name.crt" -noout 2>/dev/null; then
      fail "$dir/$name.crt was not created by this script: remove it, or write elsewhere with --dir"
    fi
    [ "$old" = "$kind" ] || [ "$old" = foreign ] || fail "$dir/$name.crt is of the kind $old, not $kind: remove it first"
    # Without host names on the command line, keep those of the existing certificate.
    [ -n "$hosts" ] || [ "$kind" != node ] || hosts=$(old_hosts "$name")
  fi
  sans=$(alternatives "$name" "$kind" "$hosts")
  {
    printf '[req]\nprompt = no\ndistinguished_name = name\n[name]\nO = Roundhouse\n'
    [ "$kind" = client ] || printf 'OU = %s\n' "$kind"
    printf 'CN = %s\n[usage]\nbasicConstraints = critical, CA:false\nkeyUsage = critical, digitalSignature\n' "$name"
    if [ "$kind" = node ]; then
      printf 'extendedKeyUsage = serverAuth, clientAuth\nsubjectAltName = %s\n' "$sans"
    else
      printf 'extendedKeyUsage = clientAuth\n'
    fi
    printf 'subjectKeyIdentifier = hash\n'
  } >"$work/$name.cnf"
  why=$(reason_to_issue "$name")
  if [ -z "$why" ] && differs "$name"; then why='its host names changed'; fi
  if [ -z "$why" ]; then
    chmod 600 "$dir/$name.key"
    kept=$((kept + 1))
    continue
  fi
  [ -f "$dir/ca.key" ] || fail "cannot create $dir/$name.crt: the signing key $dir/ca.key is missing"
  key "$name"
  quiet openssl req -new -sha256 -config "$work/$name.cnf" -key "$dir/$name.key" -out "$work/$name.csr"
  printf 'authorityKeyIdentifier = keyid\n' >>"$work/$name.cnf"
  quiet openssl x509 -req -sha256 -in "$work/$name.csr" -CA "$dir/ca.crt" -CAkey "$dir/ca.key" \
    -set_serial "0x$(openssl rand -hex 16 | sed 's/^./1/')" -days "$days" \
    -extfile "$work/$name.cnf" -extensions usage -out "$work/$name.crt"
  chmod 644 "$work/$name.crt"
  chmod 600 "$dir/$name.key"
  # The rename is atomic, so a node reads either the old or the new certificate.
  mv "$work/$name.crt" "$dir/$name.crt"
  made=$((made + 1))
  say "created  $dir/$name.crt ($kind): $why"
done
if [ -f "$dir/ca.key" ]; then chmod 600 "$dir/ca.key"; fi
say "$made created, $kept kept in $dir/"
