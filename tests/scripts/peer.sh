#!/usr/bin/env bash
# Runs one mail server in the foreground until it gets a signal. Needs root.
#
# Usage: peer.sh postfix|exim|opensmtpd|aiosmtpd DIR ADDRESS PORT
#
# The server accepts mail for every recipient at <name>.example, and stores it in the Maildir DIR/box. Its other files are also in DIR.
# Files that it expects at fixed paths are mounted there in a private mount namespace.
set -euo pipefail

name=$1 dir=$2 address=$3 port=$4
root=$(cd "$(dirname "$0")/../../.tools/peers/$name" && pwd)
mkdir -p "$dir/box"/{tmp,new,cur}

if [ "${PEER_APART:-}" != yes ]; then
    [ "$name" = aiosmtpd ] && exec "$root/bin/python" "$(dirname "$0")/peer_aiosmtpd.py" "$dir" "$address" "$port"
    PEER_APART=yes exec unshare --mount --propagation private "$0" "$@"
fi

# Accounts that only this server sees.
cp /etc/passwd "$dir/passwd"
cp /etc/group "$dir/group"
account() {
    grep -q "^$1:" "$dir/passwd" || echo "$1:x:$2:$2::/nonexistent:/usr/sbin/nologin" >>"$dir/passwd"
    grep -q "^$1:" "$dir/group" || echo "$1:x:$2:" >>"$dir/group"
}

case $name in
postfix)
    account postfix 64001
    grep -q ^postdrop: "$dir/group" || echo "postdrop:x:64002:" >>"$dir/group"
    ;;
exim) account Debian-exim 64003 ;;
opensmtpd)
    account opensmtpd 64004
    account opensmtpq 64005
    ;;
esac
account mailbox 64006
mount --bind "$dir/passwd" /etc/passwd
mount --bind "$dir/group" /etc/group
# Add the libraries to the loader's cache, because programs that change their user ignore LD_LIBRARY_PATH.
libraries=("$root"/usr/lib/*-linux-gnu "$root"/lib/*-linux-gnu "$root/usr/lib/postfix")
(printf '%s\n' "${libraries[@]}" && cat /etc/ld.so.conf /etc/ld.so.conf.d/*.conf) >"$dir/ld.so.conf"
ldconfig -X -f "$dir/ld.so.conf" -C "$dir/ld.so.cache" 2>/dev/null
mount --bind "$dir/ld.so.cache" /etc/ld.so.cache
chown -R mailbox:mailbox "$dir/box"
chmod 755 "$dir"

postfix() {
    mkdir -p "$dir"/{etc,queue,data}
    chown postfix "$dir/data"
    sed "s|^smtp  *inet .*|$address:$port inet n - n - 50 smtpd|; s|^\(pickup .*\) y \(.*\)|\1 n \2|" \
        "$root/usr/share/postfix/master.cf.dist" |
        awk '$5 == "y" { $5 = "n" } { print }' >"$dir/etc/master.cf"
    cat >"$dir/etc/main.cf" <<END
compatibility_level = 3.6
queue_directory = $dir/queue
data_directory = $dir/data
daemon_directory = $root/usr/lib/postfix/sbin
command_directory = $root/usr/sbin
shlib_directory = $root/usr/lib/postfix
meta_directory = $root/etc/postfix
maillog_file = /dev/stdout
maillog_file_prefixes = /dev
myhostname = mx1.postfix.example
mydestination =
alias_maps =
inet_interfaces = all
virtual_mailbox_domains = postfix.example
virtual_mailbox_base = $dir
virtual_mailbox_maps = static:box/
virtual_uid_maps = static:64006
virtual_gid_maps = static:64006
virtual_mailbox_limit = 0
smtpd_recipient_restrictions = permit_auth_destination, reject
smtpd_client_connection_rate_limit = 0
smtpd_client_event_limit_exceptions = static:all
smtpd_forbid_bare_newline = no
smtpd_forbid_unauth_pipelining = no
enable_long_queue_ids = yes
END
    # With PEER_BOUNCES, accept every message and then bounce it to that server as "no such user".
    if [ -n "${PEER_BOUNCES:-}" ]; then
        printf '#!/bin/sh\ncat >/dev/null\nexit 67\n' >"$dir/nobody"
        chmod 755 "$dir/nobody"
        echo "nobody unix - n n - 10 pipe user=mailbox argv=$dir/nobody" >>"$dir/etc/master.cf"
        printf '%s\n' "virtual_transport = nobody" "default_transport = smtp:$PEER_BOUNCES" "disable_dns_lookups = yes" >>"$dir/etc/main.cf"
    fi
    # With a certificate beside DIR, take mail only after a login: PLAIN with STARTTLS, or LOGIN with implicit TLS at 127.0.2.5.
    if [ -e "$dir/../relay.pem" ]; then
        local sasl=$root/../sasl multiarch
        multiarch=$(basename "$sasl"/usr/lib/*-linux-gnu)
        # Cyrus SASL looks for its plugins in a fixed place.
        mount -t tmpfs tmpfs /mnt
        mkdir /mnt/upper /mnt/work
        mount -t overlay overlay -o "lowerdir=$sasl/usr/lib/$multiarch:/usr/lib/$multiarch,upperdir=/mnt/upper,workdir=/mnt/work" "/usr/lib/$multiarch"
        echo -n 'correct horse' | "$sasl/usr/sbin/saslpasswd2" -p -c -f "$dir/etc/sasldb" -u mx1.postfix.example ann
        chmod 644 "$dir/etc/sasldb"
        mkdir "$dir/etc/sasl"
        printf '%s\n' "mech_list: PLAIN LOGIN" "sasldb_path: $dir/etc/sasldb" >"$dir/etc/sasl/smtpd.conf"
        echo "127.0.2.5:$port inet n - n - 50 smtpd -o smtpd_tls_wrappermode=yes -o smtpd_sasl_mechanism_filter=login" >>"$dir/etc/master.cf"
        sed -i 's/^virtual_mailbox_domains = .*/& sub.postfix.example/' "$dir/etc/main.cf"
        printf '%s\n' "smtpd_tls_chain_files = $dir/../relay.pem" "smtpd_tls_security_level = encrypt" \
            "smtpd_sasl_auth_enable = yes" 'smtpd_sasl_local_domain = $myhostname' "cyrus_sasl_config_path = $dir/etc/sasl" \
            "smtpd_client_restrictions = permit_sasl_authenticated, reject" >>"$dir/etc/main.cf"
    fi
    (cd "$dir/queue" && mkdir -p active bounce corrupt defer deferred flush hold incoming maildrop pid private public saved trace &&
        chown postfix active bounce corrupt defer deferred flush hold incoming maildrop private public saved trace &&
        chgrp postdrop maildrop public && chmod 730 maildrop && chmod 710 public && chmod 700 private)
    exec "$root/usr/lib/postfix/sbin/master" -c "$dir/etc" -d
}

exim() {
    mkdir -p "$dir"/{spool,log}
    chown -R Debian-exim:Debian-exim "$dir/spool" "$dir/log"
    cat >"$dir/exim.conf" <<END
exim_user = Debian-exim
exim_group = Debian-exim
spool_directory = $dir/spool
log_file_path = $dir/log/%s
pid_file_path = $dir/exim.pid
primary_hostname = mx1.exim.example
local_interfaces = <; $address
daemon_smtp_ports = $port
domainlist local = exim.example
acl_smtp_rcpt = take
acl_smtp_data = take
never_users =
queue_only = false
smtp_accept_max = 0
smtp_accept_queue_per_connection = 0
smtp_accept_queue = 0
recipients_max = 0
host_lookup =
rfc1413_query_timeout = 0s
deliver_drop_privilege = false
begin acl
take:
  accept
begin routers
here:
  driver = accept
  transport = box
begin transports
box:
  driver = appendfile
  directory = $dir/box
  maildir_format
  user = mailbox
  group = mailbox
END
    chmod 644 "$dir/exim.conf"
    # Exim calls itself for deliveries, and trusts only the configuration at its built-in path.
    mount --bind "$root/usr/sbin" /usr/sbin
    mount -t tmpfs -o mode=755 tmpfs /var/lib
    mkdir /var/lib/exim4
    cp "$dir/exim.conf" /var/lib/exim4/config.autogenerated
    exec /usr/sbin/exim4 -bdf -q1s
}

opensmtpd() {
    mount -t tmpfs tmpfs /usr/libexec
    mkdir /usr/libexec/opensmtpd
    mount --bind "$(dirname "$(find "$root/usr" -name mail.maildir | head -1)")" /usr/libexec/opensmtpd
    mount -t tmpfs -o mode=755 tmpfs /var/spool
    mount -t tmpfs -o mode=755 tmpfs /var/lib
    mount -t tmpfs -o mode=755 tmpfs /run
    mkdir -p /var/spool/smtpd /var/lib/opensmtpd/empty /run/opensmtpd
    chmod 711 /var/spool/smtpd
    cat >"$dir/smtpd.conf" <<END
listen on $address port $port hostname mx1.opensmtpd.example
queue ttl 1h
action "keep" maildir "$dir/box" virtual { "@" = mailbox }
match from any for domain "opensmtpd.example" action "keep"
END
    chmod 600 "$dir/smtpd.conf"
    exec "$root/usr/sbin/smtpd" -d -f "$dir/smtpd.conf"
}

"$name"
