# cluster/package/rpm adds the description, the scripts and the files of the Debian package.
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w3.zstdio

Name: falcon
Version: @VERSION@
Release: @RELEASE@
Summary: Keeps a virtual machine serving when the host under it dies
License: Apache-2.0, and others in /usr/share/doc/falcon/bundled.tsv
# The libraries in /usr/lib/falcon are private.
AutoReqProv: no
Requires: glibc >= 2.34, libgcc, libibverbs, systemd
Requires: iproute, ipmitool, iputils, openssh-clients, qemu-img, tar, util-linux
Recommends: bzip2, genisoimage, openssh-server, python3-pyyaml, unzip, xz, zstd
Suggests: cockpit

%description
