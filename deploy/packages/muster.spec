# Packages the files that `build` has prepared. It defines the macros that start with muster_.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none

Name: muster
Version: %{muster_version}
Release: %{muster_release}
Summary: Highly available enterprise server for Pachyderm clusters
License: Apache-2.0
Group: System Environment/Daemons
Packager: %{muster_maintainer}
Requires: util-linux
Requires(post): /usr/bin/systemd-sysusers
Recommends: ca-certificates

%description
Muster manages the license, the sign-in and the health of a fleet of
Pachyderm clusters. It runs as a group of replicas and needs no database.

%install
cp -a '%{muster_files}/.' '%{buildroot}'

%post
# Neither starts nor restarts a replica: the first start creates a group, and a group is upgraded one replica at a time.
systemd-sysusers muster.conf
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
  systemctl stop muster.service 'muster@*.service' muster-agent.service || true
  systemctl disable muster.service muster@.service muster-agent.service || true
fi

%postun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi

%files
%defattr(-, root, root)
%dir /etc/muster
/usr/bin/muster
/usr/lib/systemd/system/muster.service
/usr/lib/systemd/system/muster@.service
/usr/lib/systemd/system/muster-agent.service
/usr/lib/sysusers.d/muster.conf
/usr/share/bash-completion/completions/muster
/usr/share/fish/vendor_completions.d/muster.fish
/usr/share/zsh/site-functions/_muster
%dir /usr/share/doc/muster
%doc /usr/share/doc/muster/changelog.gz
%doc /usr/share/doc/muster/examples
%doc /usr/share/doc/muster/sbom.cdx.json
# Unlike documents, licenses are also installed with --nodocs.
%license /usr/share/doc/muster/third-party-licenses.gz
%doc /usr/share/man/man1/muster*.1.gz
%license /usr/share/licenses/muster

%changelog
* %{muster_date} %{muster_maintainer} - %{muster_version}-%{muster_release}
- See /usr/share/doc/muster/changelog.gz.
