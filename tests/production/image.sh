#!/usr/bin/env bash
# Builds DIRECTORY/image, the root file system of a newly installed Debian host, unless it is current. run.sh calls this.
# The release is this machine's, because the package needs a C library as new as the one that it was built with.
set -euo pipefail
directory=$1
image=$directory/image
release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
# The image has no more than this, so that the test fails if the guide uses a program without installing it.
installed=systemd-sysv,openssh-server,procps
# What `apt-get install` can find on a host.
available=(ca-certificates curl haproxy jq openssl prometheus)

stamp="$release $(sha256sum <"${BASH_SOURCE[0]}")"
[[ $(cat "$directory/stamp" 2>/dev/null) != "$stamp" ]] || exit 0
rm -rf --one-file-system "$directory"
mkdir -p "$directory"
cd "$directory"
umask 022

apt-get download -qq -o APT::Sandbox::User=root mmdebstrap
dpkg --extract mmdebstrap_*.deb mmdebstrap
mmdebstrap/usr/bin/mmdebstrap --mode=root --variant=apt --include="$installed" --dpkgopt=force-unsafe-io \
    --aptopt='APT::Sandbox::User "root"' "$release" "$image" "${DEBIAN_MIRROR:-http://deb.debian.org/debian}"
rm -r mmdebstrap mmdebstrap_*.deb

in_image() { env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot "$image" "$@"; }
mkdir -p "$image/srv/mirror/partial"
in_image apt-get update -qq
in_image apt-get install -qq --download-only --no-install-recommends -o Dir::Cache::Archives=/srv/mirror "${available[@]}"
(cd "$image/srv/mirror" && dpkg-scanpackages . >Packages)
echo 'deb [trusted=yes] file:/srv/mirror ./' >"$image/etc/apt/sources.list"
in_image apt-get update -qq

rm -f "$image"/etc/ssh/ssh_host_* "$image/etc/resolv.conf"
echo 'StrictHostKeyChecking accept-new' >"$image/etc/ssh/ssh_config.d/test.conf"
echo 'SetEnv AWS_EC2_METADATA_DISABLED=true' >"$image/etc/ssh/sshd_config.d/test.conf"
printf '[Manager]\nDefaultEnvironment=AWS_EC2_METADATA_DISABLED=true\n' >"$image/etc/systemd/system.conf"
echo "$stamp" >stamp
